# shellcheck shell=bash disable=SC2154 # the caller sets `address`, and defines `eventually`
# File servers for the tests of volumes, with their data in /srv.

start_nfs() {
	mkdir -p /srv/nfs/{a,b} /run/ganesha
	cat >/srv/ganesha.conf <<-'END'
		NFS_CORE_PARAM { Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; }
		NFSv4 { Graceless = true; Only_Numeric_Owners = true; }
		EXPORT { Export_Id = 1; Path = /srv/nfs; Pseudo = /export; Access_Type = RW; Squash = None; SecType = sys; FSAL { Name = VFS; } }
	END
	rm -f /srv/ganesha.{log,pid}
	ganesha.nfsd -f /srv/ganesha.conf -L /srv/ganesha.log -p /srv/ganesha.pid
	eventually grep -q 'NFS SERVER INITIALIZED' /srv/ganesha.log
}

# One monitor, one OSD in memory and one MDS. Their configuration is not where the node's clients would find it.
start_ceph() {
	local name
	export CEPH_CONF=/srv/ceph/ceph.conf
	mkdir -p /srv/ceph/{mon,osd,mds} /run/ceph
	cat >$CEPH_CONF <<-END
		[global]
		fsid = $(cat /proc/sys/kernel/random/uuid)
		mon host = $address
		keyring = /srv/ceph/keyring
		mon data = /srv/ceph/mon
		osd data = /srv/ceph/osd
		mds data = /srv/ceph/mds
		osd objectstore = memstore
		osd pool default size = 1
		osd crush chooseleaf type = 0
	END
	ceph-authtool --create-keyring /srv/ceph/keyring >/dev/null
	for name in mon. client.admin osd.0 mds.a; do
		ceph-authtool /srv/ceph/keyring --gen-key --name $name --cap mon 'allow *' --cap osd 'allow *' --cap mds 'allow *'
	done
	ceph-mon --id a --mkfs
	ceph-mon --id a
	ceph osd create >/dev/null
	ceph-osd --id 0 --mkfs
	ceph-osd --id 0
	ceph osd pool create data 4
	ceph osd pool create metadata 4
	ceph fs new files metadata data
	ceph-mds --id a
	eventually bash -c 'ceph mds stat | grep up:active'
}
