# Describes the deb and the rpm. internal/tools/pack runs nfpm on the files of the archive.
name: holdfast
arch: ${ARCH}
version: ${VERSION}
release: 1
section: database
maintainer: ${MAINTAINER}
description: |-
  Raft-replicated process registry and durable job queue
  Holdfast runs background jobs with retries, cron schedules and checkpointed
  steps, and keeps their state in a highly available cluster. This package
  contains the server, the command-line client and systemd units.
homepage: https://github.com/holdfast-registry/holdfast
license: Apache-2.0
contents:
  - {src: bin/holdfast, dst: /usr/bin/holdfast}
  - {src: share/doc/holdfast/holdfast.yaml, dst: /etc/holdfast/holdfast.yaml, type: config|noreplace}
  - {src: copyright, dst: /usr/share/doc/holdfast/copyright, packager: deb, file_info: {mode: 0644}}
  - {src: lintian-overrides, dst: /usr/share/lintian/overrides/holdfast, packager: deb, file_info: {mode: 0644}}
  - {src: changelog.Debian.gz, dst: /usr/share/doc/holdfast/changelog.Debian.gz, packager: deb}
  - {src: share/doc/holdfast/THIRD_PARTY_LICENSES, dst: /usr/share/doc/holdfast/THIRD_PARTY_LICENSES, packager: deb}
  - {src: share/doc/holdfast/THIRD_PARTY_LICENSES, dst: /usr/share/licenses/holdfast/THIRD_PARTY_LICENSES, type: license, packager: rpm}
  - {src: share/doc/holdfast/LICENSE, dst: /usr/share/licenses/holdfast/LICENSE, type: license, packager: rpm}
  - {src: lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: share/bash-completion/completions/*, dst: /usr/share/bash-completion/completions/}
  - {src: share/fish/vendor_completions.d/*, dst: /usr/share/fish/vendor_completions.d/}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/vendor-completions/, packager: deb}
  - {src: share/zsh/site-functions/*, dst: /usr/share/zsh/site-functions/, packager: rpm}
scripts: {postinstall: postinstall, preremove: preremove}
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd]}
rpm: {buildhost: holdfast} # fixed, so that the build is reproducible
