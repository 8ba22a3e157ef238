# The Debian package. ../deb.go runs nfpm in this directory and sets the variables.
name: kai
version: ${VERSION}
version_schema: none
arch: ${ARCH}
maintainer: The Kai project
section: database
priority: optional
depends: ["systemd | systemd-sysusers"]
recommends: [ca-certificates]
description: |
  distributed, persistent key-value store with the memcache API
  Kai replicates every record to several nodes and stores it on disk.
  Every command is linearizable per key.
scripts: { postinstall: postinst, preremove: prerm, postremove: postrm }
disable_globbing: true
# Every mode is explicit, so that the umask of the checkout does not change the package.
contents:
  # The settings may hold keys; systemd reads them as root.
  - { src: kai.env, dst: /etc/kai/kai.env, type: config, file_info: { mode: 0600 } }
  - { src: "${BINARY}", dst: /usr/bin/kai, expand: true, file_info: { mode: 0755 } }
  - { src: kai.service, dst: /usr/lib/systemd/system/kai.service, file_info: { mode: 0644 } }
  - { src: kai.socket, dst: /usr/lib/systemd/system/kai.socket, file_info: { mode: 0644 } }
  - { src: kai.sysusers, dst: /usr/lib/sysusers.d/kai.conf, file_info: { mode: 0644 } }
  - { src: ../../../../../LICENSE, dst: /usr/share/doc/kai/copyright, file_info: { mode: 0644 } }
  - { src: "${NOTICES}", dst: /usr/share/doc/kai/, expand: true, file_info: { mode: 0644 } }
