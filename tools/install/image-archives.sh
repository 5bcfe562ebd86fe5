# Functions that make image archives from Debian 12's packages, for tools/test-images, helm-image and stack-images to source.
# Each archive is an OCI layout with uncompressed layers, plus the manifest.json of `docker save`.
# Packages are only unpacked: no maintainer script runs, and root is not needed.

tools=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")

# begin DIRECTORY: exits if target/tools/DIRECTORY is up to date with the scripts. Otherwise it enters a temporary directory.
begin() {
	out=$tools/../target/tools/$1
	stamp=$(cat "$0" "${BASH_SOURCE[0]}" "$tools/install/install-programs" | sha256sum)
	[ "$(cat "$out/built" 2>/dev/null)" != "$stamp" ] || exit 0
	command -v apt-get >/dev/null || { echo "the test images are made from Debian's packages, and apt-get is missing" >&2; exit 1; }
	echo "building target/tools/$1"

	umask 022
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	chmod 755 "$work"
	cd "$work" || exit
	mkdir debs blobs archives
}

# finish: replaces the directory by the new archives.
finish() {
	rm -rf "$out"
	mv archives "$out"
	echo "$stamp" >"$out/built"
}

# Dependencies that only installation scripts or optional features (PostgreSQL's JIT compiler) use.
unused='adduser|debconf|e2fsprogs|init-system-helpers|libllvm.*|libz3.*|locales.*|passwd|postgresql(-client)?-common|ssl-cert|ucf|usrmerge'

# resolve LAYER PACKAGE...: writes the packages and their dependencies to LAYER.list.
resolve() {
	"$tools/install/debian-apt" apt-get --simulate --no-install-recommends install "${@:2}" |
		awk '$1 == "Inst" { print $2 }' | grep -Evx "$unused" | sort >"$1.list"
}

# unpack LAYER: unpacks the packages of LAYER.list into the directory LAYER, with a merged /usr and without documentation.
unpack() {
	local directory package
	for directory in bin sbin lib lib64; do
		mkdir -p "$1/usr/$directory"
		ln -s "usr/$directory" "$1/$directory"
	done
	while read -r package; do
		dpkg-deb --fsys-tarfile debs/"$package"_*.deb |
			tar -C "$1" -xp --no-same-owner --keep-directory-symlink --exclude=./usr/share/{doc,info,lintian,locale,man} --exclude={bitcode,gconv}
	done <"$1.list"
}

# blob FILE TYPE: moves FILE to the blobs and prints its descriptor without the closing brace.
blob() {
	local sum
	sum=$(sha256sum <"$1" | cut -c1-64)
	mv "$1" "blobs/$sum"
	printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%s' "$2" "$sum" "$(stat -c %s "blobs/$sum")"
}

# pack LAYER: makes a blob of the directory LAYER; its descriptor goes to LAYER.json.
pack() {
	tar -C "$1" --sort=name --numeric-owner --owner=0 --group=0 --mtime=@946684800 -cf "$1.tar" .
	blob "$1.tar" layer.v1.tar >"$1.json"
}

# image NAME:TAG CONFIG LAYER...: writes NAME.tar. CONFIG holds members of the image's "config" object.
image() {
	local layer sum config manifest descriptors='' ids='' paths='' sums=()
	for layer in "${@:3}"; do
		sum=$(grep -Eo '[0-9a-f]{64}' "$layer.json")
		descriptors+=",$(cat "$layer.json")}" ids+=",\"sha256:$sum\"" paths+=",\"blobs/sha256/$sum\"" sums+=("$sum")
	done
	printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=%s"],%s},"rootfs":{"type":"layers","diff_ids":[%s]}}' \
		"$(dpkg --print-architecture)" /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$2" "${ids#,}" >config
	config=$(blob config config.v1+json)
	printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":%s},"layers":[%s]}' \
		"$config" "${descriptors#,}" >manifest
	manifest=$(blob manifest manifest.v1+json)
	config=$(grep -Eo '[0-9a-f]{64}' <<<"$config")
	rm -rf layout
	mkdir -p layout/blobs/sha256
	for sum in "${sums[@]}" "$config" "$(grep -Eo '[0-9a-f]{64}' <<<"$manifest")"; do ln "blobs/$sum" layout/blobs/sha256/; done
	echo '{"imageLayoutVersion":"1.0.0"}' >layout/oci-layout
	printf '{"schemaVersion":2,"manifests":[%s,"annotations":{"io.containerd.image.name":"docker.io/library/%s","org.opencontainers.image.ref.name":"%s"}}]}' \
		"$manifest" "$1" "${1#*:}" >layout/index.json
	printf '[{"Config":"blobs/sha256/%s","RepoTags":["%s"],"Layers":[%s]}]' "$config" "$1" "${paths#,}" >layout/manifest.json
	tar -C layout -cf "archives/${1%:*}.tar" oci-layout index.json manifest.json blobs
}

build_base() {
	unpack base
	cp base/usr/share/base-passwd/passwd.master base/etc/passwd
	cp base/usr/share/base-passwd/group.master base/etc/group
	local user
	for user in nginx:101 redis:998 postgres:999; do
		echo "${user%:*}:x:${user#*:}:${user#*:}::/tmp:/bin/sh" >>base/etc/passwd
		echo "${user%:*}:x:${user#*:}:" >>base/etc/group
	done
	printf 'passwd: files\ngroup: files\nhosts: files dns\n' >base/etc/nsswitch.conf
	rm -rf base/var/run
	ln -s /run base/var/run
	ln -s mawk base/usr/bin/awk
	pack base
}

resolve_base() {
	resolve base base-files base-passwd bash coreutils dash diffutils findutils grep gzip hostname libc-bin mawk netbase perl-base sed tar
}

# beyond_base LAYER...: removes from each LAYER.list what the base layer has.
beyond_base() {
	local layer
	for layer in "$@"; do
		comm -23 "$layer.list" base.list >rest
		mv rest "$layer.list"
	done
}

# without_perl LAYER...: removes Perl, which only scripts of the packages need, from each LAYER.list.
without_perl() {
	sed -i -E '/^(perl|perl-modules.*|libperl.*|lib.*-perl|libgdbm.*)$/d' "${@/%/.list}"
}

# download PACKAGE...: downloads these packages and those of every list.
download() {
	sort -u ./*.list | (cd debs && xargs "$tools/install/debian-apt" apt-get download -qq "$@")
}
