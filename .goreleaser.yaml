# The binaries, archives and packages of a release. Run `make release`: its script,
# tools/release/build, prepares the variables and files that are used here.
version: 2
project_name: muster
dist: bin/release/goreleaser

snapshot:
  version_template: "{{ .Env.VERSION }}"

builds:
  - &build
    id: linux-amd64
    main: ./cmd/muster
    targets: [linux_amd64]
    ldflags: ["{{ .Env.LINKER_FLAGS }}"]
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
  - <<: *build
    id: others
    targets: [linux_arm64, darwin_amd64, darwin_arm64, windows_amd64, windows_arm64]
    skip: '{{ isEnvSet "QUICK" }}'
  # Only a witness runs on 32 bits, so there are no packages or images. ARMv5 needs no floating-point
  # unit, which some routers lack, and also runs on ARMv6 and ARMv7. `make arm-test` tests it.
  - <<: *build
    id: witness
    targets: [linux_arm_5]
    skip: '{{ isEnvSet "QUICK" }}'

archives:
  - wrap_in_directory: true
    format_overrides:
      - goos: windows
        formats: [zip]
    builds_info: &info {owner: root, group: root, mtime: "{{ .Env.DATE }}"}
    files:
      - {src: LICENSE, info: *info}
      - {src: "./*.md", info: *info}
      # The archive has no Go source, so the links from the pages to source files are dead there.
      - {src: docs, info: *info}
      - {src: bench/README.md, info: *info}
      - {src: contrib/etcd, info: *info}
      - {src: contrib/monitoring, info: *info}
      - {src: contrib/systemd, info: *info}
      - {src: bin/release/licenses.txt, dst: licenses.txt, info: *info}
      - {src: bin/release/completions/*, dst: completions, info: *info}
      - {src: bin/release/man/*, dst: man, info: *info}

nfpms:
  - formats: [deb, rpm]
    ids: [linux-amd64, others]
    file_name_template: "{{ .ConventionalFileName }}"
    homepage: https://github.com/musterhq/muster
    maintainer: "{{ .Env.MAINTAINER }}"
    license: Apache-2.0
    section: database
    priority: optional
    mtime: "{{ .Env.DATE }}"
    description: |-
      replicated key-value store that speaks the etcd v3 API
      The members of a muster cluster find each other, form the cluster, and
      replace members that fail. This package contains the server, its
      command-line client and a systemd service.
    contents:
      - {src: contrib/systemd/muster.yaml, dst: /etc/muster/muster.yaml, type: config|noreplace, file_info: &file {mode: 0644}}
      - {src: bin/release/muster.service, dst: /lib/systemd/system/muster.service, packager: deb}
      - {src: bin/release/muster.service, dst: /usr/lib/systemd/system/muster.service, packager: rpm}
      - {src: contrib/systemd/check-service, dst: /usr/lib/muster/check-service, file_info: {mode: 0755}}
      - {src: bin/release/completions/muster.bash, dst: /usr/share/bash-completion/completions/muster}
      - {src: bin/release/completions/muster.fish, dst: /usr/share/fish/vendor_completions.d/muster.fish}
      - {src: bin/release/completions/muster.zsh, dst: /usr/share/zsh/vendor-completions/_muster, packager: deb}
      - {src: bin/release/completions/muster.zsh, dst: /usr/share/zsh/site-functions/_muster, packager: rpm}
      - {src: bin/release/man/*, dst: /usr/share/man/man1}
      - {src: contrib/package/copyright, dst: /usr/share/doc/muster/copyright, packager: deb, file_info: *file}
      - {src: bin/release/licenses.txt, dst: /usr/share/doc/muster/licenses.txt}
      - {src: bin/release/changelog.gz, dst: /usr/share/doc/muster/changelog.gz}
      - {src: docs/, dst: /usr/share/doc/muster, file_info: *file}
      - {src: bin/release/monitoring/*, dst: /usr/share/muster/monitoring}
      - {dst: /etc/muster, type: dir, packager: rpm}
      - {dst: /usr/lib/muster, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/from-etcd, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/internals, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/library, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate/backups, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate/deployment, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate/failures, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate/load, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate/members, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/operate/security, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/reference, type: dir, packager: rpm}
      - {dst: /usr/share/doc/muster/try, type: dir, packager: rpm}
      - {dst: /usr/share/muster, type: dir, packager: rpm}
      - {dst: /usr/share/muster/monitoring, type: dir, packager: rpm}
    scripts:
      postinstall: contrib/package/postinstall
      preremove: contrib/package/preremove
      postremove: contrib/package/postremove
    overrides:
      deb:
        dependencies: [passwd]
      rpm:
        dependencies: [/usr/sbin/useradd]
        scripts:
          preinstall: contrib/package/preinstall
          postinstall: contrib/package/postinstall
          preremove: contrib/package/preremove
          postremove: contrib/package/postremove
    deb:
      lintian_overrides: [statically-linked-binary]

# The script computes the checksums after it has added the images and the chart.
checksum:
  disable: true
