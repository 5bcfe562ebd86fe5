# shellcheck shell=bash
# Machines: m1 new1

examples=(recovery.key "$WORK/recovery.key" /etc/kontiki/s3 "$WORK/s3" https://s3.example.com "$S3_ENDPOINT")
export VARIES='[^/]+\.tar\.age'
installed_cluster
demo_application web
run_page how-to/back-up-and-restore 'm1$ sudo kontiki backup key' "${examples[@]}"

(umask 077 && print_page how-to/back-up-and-restore 'AWS_ACCESS' ID=... ID=test-key KEY=... KEY=test-secret >s3)
run_page how-to/back-up-and-restore 'install server --backup-to' "${examples[@]}"

on_machine m1 'kontiki uninstall --purge'
run_page how-to/back-up-and-restore 'new1$' "${examples[@]}"
