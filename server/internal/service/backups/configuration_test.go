package backups

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// Each script has steps that are separated by semicolons. A step is the start of the member a, b or c (which is
// new), `backup set`, `backup off`, a request with all settings, an older member's update of the record, or a check.
func TestOnlyWhatChangedInAConfigurationChanges(t *testing.T) {
	_, key, _ := archive.NewKey()
	for name, script := range map[string]string{
		"an added flag":    "a; set encrypt_to=KEY keep=90d; a every=30m; want encrypt_to=KEY keep=90d every=30m",
		"flags after set":  "set to=/d encrypt_to=KEY keep=90d; a every=2h; want encrypt_to=KEY keep=90d every=2h",
		"removed flags":    "a encrypt_to=KEY keep=90d grace=48h every=2h; a; want encrypt_to=KEY keep=90d grace=48h",
		"safer defaults":   "a keep=1m grace=0s; a; want",
		"removed, but set": "a every=2h; set every=3h; a; want every=3h",
		"none, only once": "a encrypt_to=KEY; b encrypt_to=KEY; a encrypt_to=none; want; set encrypt_to=KEY; " +
			"b encrypt_to=none; a encrypt_to=none every=2h; want encrypt_to=KEY every=2h",
		"a rolling restart": "a keep=7d; b keep=7d; a keep=90d; b keep=7d; c keep=7d; b keep=7d every=2h; " +
			"want keep=90d every=2h; a keep=7d; want keep=7d every=2h",
		"off": "a; off; a every=2h; wantoff every=2h; a to=/e every=2h; want to=/e every=2h",
		"another target": "a to=s3://one; set to=s3://two s3_region=south; a to=s3://one s3_region=north; " +
			"want to=s3://two s3_region=south; a to=s3://three s3_region=north; want to=s3://three s3_region=north",
		"server-side encryption": "a to=s3://one s3_sse=aws:kms s3_sse_key_id=k; a to=s3://one; post to=s3://one; " +
			"want to=s3://one s3_sse=aws:kms s3_sse_key_id=k; refused to=/d; a s3_sse=none; want",
		"omitted fields": "set to=/d encrypt_to=KEY keep=90d grace=0s every=2h; post; " +
			"want encrypt_to=KEY keep=90d grace=0s; post encrypt_to=none; want keep=90d grace=0s",
		"a checksum and an added flag":  "a keep=7d; set keep=90d; old; a keep=7d every=2h; b keep=7d; want keep=90d every=2h",
		"a checksum and a changed flag": "a keep=7d; set every=2h; old; a keep=9d; b keep=7d; want keep=9d every=2h",
		"a checksum of unknown values": "a keep=7d every=2h; set to=/e keep=90d every=3h; old; " +
			"a keep=7d every=4h encrypt_to=KEY; want to=/e keep=90d every=4h encrypt_to=KEY",
	} {
		t.Run(name, func(t *testing.T) {
			r := &backupRecord{}
			for step := range strings.SplitSeq(strings.ReplaceAll(script, "KEY", key), ";") {
				runSettingsStep(t, r, strings.Fields(step))
			}
		})
	}
}

func runSettingsStep(t *testing.T, r *backupRecord, words []string) {
	members := &cluster.Status{Members: []cluster.MemberStatus{
		{Member: cluster.Member{Name: "a"}}, {Member: cluster.Member{Name: "b"}},
	}}
	v := values{"to": `"/d"`}
	var names []string
	for _, word := range words[1:] {
		name, value, _ := strings.Cut(word, "=")
		if v[name] = strconv.Quote(value); name == "encrypt_to" {
			v[name] = "[" + v[name] + "]"
		}
		if words[0] != "post" {
			names = append(names, name)
		}
	}
	switch verb, given := words[0], v.settings(); verb {
	case "set", "post", "refused":
		p, err := Change{Settings: given, Only: names}.apply(r.Settings)
		if (err != nil) != (verb == "refused") {
			t.Fatalf("%v: %v", words, err)
		} else if err == nil {
			r.set(p.Settings, false, r.seriesFor(members), members, time.Time{})
		}
	case "off":
		r.On = false
	case "old":
		r.Configurations = nil
	case "want", "wantoff":
		if !r.Settings.withDefaults().Equal(given.withDefaults()) || r.On != (verb == "want") {
			t.Fatalf("%v: got %v, on: %t", words, r.Settings.values(), r.On)
		}
	default:
		if _, err := r.configure(verb, given, members, time.Time{}); err != nil {
			t.Fatalf("%v: %v", words, err)
		}
	}
}
