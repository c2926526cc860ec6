//go:build deploy && linux

package chart

import (
	"strings"
	"testing"
)

const backupVolume = "extraVolumes: [{name: nfs, nfs: {server: nfs.example, path: /}}, {name: tmp, emptyDir: {}}]\n"

func TestBackupValuesAreRendered(t *testing.T) {
	for values, wants := range map[string][]string{
		`backup:
  to: s3://bucket/$(POD_NAME)
  every: 1d
  keep: 2d,8w
  maxLoss: off
  maxPendingBytes: 8589934592
  encryptTo: [age1a, age1b]
  s3: {endpoint: "https://s3.example", region: north, pathStyle: true, existingSecret: "1", caSecret: ca}`: {
			`"--backup-to=s3://bucket/$$(POD_NAME)"`, `"--backup-every=1d"`, `"--backup-keep=2d,8w"`, `"--backup-max-loss=off"`,
			`"--backup-max-pending=8589934592"`, `"--backup-encrypt-to=age1a,age1b"`, `"--backup-s3-endpoint=https://s3.example"`,
			`"--backup-s3-region=north"`, `"--backup-s3-path-style=true"`, `"--backup-s3-ca-file=/etc/muster/backup-ca/ca.crt"`,
			`{secretKeyRef: {name: "1", key: AWS_ACCESS_KEY_ID, optional: true}}`, `key: AWS_SECRET_ACCESS_KEY`,
			`{name: backup-ca, mountPath: /etc/muster/backup-ca, readOnly: true}`, `secret: {secretName: "ca", optional: true}`,
		},
		`backup: {to: "s3://bucket", maxLoss: "off", s3: {caConfigMap: roots, caKey: all.pem}}`: {
			`"--backup-max-loss=off"`, `"--backup-s3-ca-file=/etc/muster/backup-ca/all.pem"`, `configMap: {name: "roots", optional: true}`,
		},
		`backup: {to: "s3://bucket", grace: 0s, encryptTo: [none], s3: {sse: "aws:kms", sseKeyId: alias/a}}`: {
			`"--backup-grace=0s"`, `"--backup-encrypt-to=none"`, `"--backup-s3-sse=aws:kms"`, `"--backup-s3-sse-key-id=alias/a"`,
		},
		"fullnameOverride: prod\nbackup: {to: 's3://bucket', autoRestore: true, identitySecret: key}": {
			`--cluster=prod`, `"--backup-auto-restore=true"`, `"--backup-identity=/etc/muster/backup-identity/backup.key"`,
			`secret: {secretName: "key", optional: true}`,
		},
		`backup: {to: "s3://bucket", s3: {pathStyle: false}}`:            {`"--backup-s3-path-style=false"`},
		`backup: {to: /backups, existingClaim: shared, s3: {sse: none}}`: {`"--backup-s3-sse=none"`},
		`backup: {to: "s3://bucket", grace: 1mo, every: 2 hours, maxPendingBytes: 2GiB}`: {
			`"--backup-grace=1mo"`, `"--backup-every=2 hours"`, `"--backup-max-pending=2GiB"`,
		},
		`backup: {to: /backups/, maxLoss: 2s, existingClaim: shared}`: {
			`"--backup-max-loss=2s"`, `{name: backups, mountPath: "/backups"}`, `persistentVolumeClaim: {claimName: "shared"}`,
		},
		backupVolume + "extraVolumeMounts: [{name: nfs, mountPath: /mnt/nfs/}, {name: tmp, mountPath: /mnt}]\nbackup: {to: /mnt/nfs/a}": {
			`"--backup-to=/mnt/nfs/a"`,
		},
		`backup: {to: "s3://bucket/prod"}`:                                                {`"--backup-allow=s3://bucket/prod"`},
		`backup: {to: "s3://bucket/a,b"}`:                                                 {`"--backup-allow=\"s3://bucket/a,b\""`},
		`backup: {allow: ["s3://one", "s3://two"], s3: {endpoint: "https://s3.example"}}`: {`"--backup-allow=s3://one,s3://two"`},
		`backup: {s3: {existingSecret: s3}}`:                                              {`key: AWS_ACCESS_KEY_ID`}, // for `muster backup set`
		`backup: null`:                                                                    {`--statefulset`},
	} {
		out := run(t, values, "helm", "template", chartDir, "--set=token.enabled=true", "--values=-")
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("the manifests don't contain %s, with these values:\n%s", want, values)
			}
		}
	}
}

func TestWrongBackupValuesAreRefused(t *testing.T) {
	mounted := func(mount string) string {
		return backupVolume + "extraVolumeMounts: [" + mount + "]\nbackup: {to: /mnt/backups}"
	}
	for values, want := range map[string]string{
		`backup: {every: 1h}`:                                          "without backup.to",
		`backup: {maxLoss: off}`:                                       "without backup.to",
		`backup: {existingClaim: a}`:                                   "without backup.to",
		`backup: {to: "s3://b", autoRestore: true}`:                    "needs fullnameOverride",
		`backup: {to: "s3://b", identitySecret: a}`:                    "without backup.autoRestore",
		`backup: {to: backups}`:                                        "/backup/to",
		`backup: {to: "s3://b", every: hourly}`:                        "/backup/every",
		`backup: {to: "s3://b", maxLoss: true}`:                        "/backup/maxLoss",
		`backup: {to: "s3://b", encryptTo: [AGE-SECRET-KEY-1]}`:        "/backup/encryptTo",
		`backup: {to: "s3://b", existingClaim: a}`:                     "not a directory",
		`backup: {to: "s3://b", s3: {caSecret: a, caConfigMap: b}}`:    "either",
		`backup: {to: /b, existingClaim: a, s3: {region: north}}`:      "is a directory",
		`backup: {to: /var/lib/muster/backups}`:                        "overlaps",
		`backup: {to: /var, existingClaim: a}`:                         "overlaps",
		`backup: {to: /backups}`:                                       "no writable volume",
		`config: {backup-to: /backups}`:                                "values under backup",
		mounted(`{name: tmp, mountPath: /mnt}`):                        "no writable volume",
		mounted(`{name: nfs, mountPath: /mnt/back}`):                   "no writable volume",
		mounted(`{name: nfs, mountPath: /mnt/backups, readOnly: yes}`): "no writable volume",
	} {
		if out, err := try(values, "helm", "template", chartDir, "--values=-"); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: got error %v, want one about %q", values, err, want)
		}
	}
}
