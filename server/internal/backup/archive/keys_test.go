package archive

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"

	"filippo.io/age"
)

func TestKeyFilesAreReadAsEditorsSaveThem(t *testing.T) {
	d := newFolder(t)
	file, recipient, _ := NewKey()
	text := string(file)
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	for name, content := range map[string]string{
		"plain":    text,
		"windows":  "\ufeff" + crlf,
		"utf16":    string(must(binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+crlf))))),
		"indented": "\n  " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n  ") + " # mine",
		"stderr":   "Public key: " + recipient + "\n" + text,
		"several":  text + must(age.GenerateHybridIdentity()).String(),
	} {
		d.write(name, []byte(content))
		keys, err := ReadKeys(d.path(name))
		if err != nil || len(keys.identities) != strings.Count(strings.ReplaceAll(content, "\x00", ""), privatePrefix) ||
			keys.identities[0].(*age.X25519Identity).Recipient().String() != recipient {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMistakesWithKeysAreNamedWithoutQuotingThem(t *testing.T) {
	d, id := newFolder(t), must(age.GenerateX25519Identity())
	private, public := id.String(), id.Recipient().String()
	check := func(err error, want string) {
		t.Helper()
		if wantError(t, err, want); strings.Contains(strings.ToUpper(err.Error()), private[20:40]) {
			t.Errorf("the error quotes the private key: %v", err)
		}
	}
	for content, want := range map[string]string{
		public:                          "has only a public key",
		"# nothing\n":                   "has no private key",
		"\n" + private[:50]:             "key:2: this is not a whole private key",
		"age-encryption.org/v1\n-> x\n": "is itself encrypted",
	} {
		d.write("key", []byte(content))
		_, err := ReadKeys(d.path("key"))
		check(err, want)
	}
	for path, want := range map[string]string{private: "not the key itself", public: "a public key can't decrypt", d.path("none"): "none"} {
		_, err := ReadKeys(path)
		check(err, want)
	}
	for key, want := range map[string]string{
		private:                  "is a private key",
		strings.ToLower(private): "is a private key",
		public + " " + private:   "is a private key",
		public[:40]:              "mistyped",
		"ssh-ed25519 AAAA":       "SSH key",
		"":                       "key 2 for encryption is not a public key",
		must(age.GenerateHybridIdentity()).Recipient().String(): "can't be combined",
	} {
		check(CheckRecipients([]string{public, key}), want)
	}
}

func TestEachPostQuantumRecipientCanRestore(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	ids := []*age.HybridIdentity{must(age.GenerateHybridIdentity()), must(age.GenerateHybridIdentity())}
	c.opt.Recipients = []string{ids[0].Recipient().String(), " " + ids[1].Recipient().String() + "\n"}
	c.put("a", "1")
	c.full()
	for _, id := range ids {
		c.write("key", []byte(id.String()))
		c.keys = must(ReadKeys(c.path("key")))
		c.restores(Moment{}, c.last())
	}
}
