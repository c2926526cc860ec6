package archive

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/musterhq/muster/internal/textfile"
)

// ErrNoKey means that none of the given keys can decrypt a backup file. It is returned wrapped.
var ErrNoKey = errors.New("the backup is encrypted")

const (
	privatePrefix = "AGE-SECRET-KEY-"
	publicPrefix  = "age1"
	maxRecipients = 100
)

// HasPrivateKey reports whether text contains a private key in age's format, which must not appear in a message.
func HasPrivateKey(text string) bool { return strings.Contains(strings.ToUpper(text), privatePrefix) }

// CheckRecipients returns an error unless all recipients are age public keys. The error never quotes a private key.
func CheckRecipients(recipients []string) error {
	_, err := parseRecipients(recipients)
	return err
}

func parseRecipients(keys []string) ([]age.Recipient, error) {
	if len(keys) > maxRecipients {
		return nil, fmt.Errorf("backups can be encrypted to at most %d keys, not %d", maxRecipients, len(keys))
	}
	var recipients []age.Recipient
	postQuantum := 0
	for i, key := range keys {
		which := "the key for encryption"
		if len(keys) > 1 {
			which = fmt.Sprintf("key %d for encryption", i+1)
		}
		// Don't return package age's errors, because they may quote the key.
		key = strings.TrimSpace(key)
		if r, err := age.ParseX25519Recipient(key); err == nil {
			recipients = append(recipients, r)
		} else if r, err := age.ParseHybridRecipient(key); err == nil {
			recipients, postQuantum = append(recipients, r), postQuantum+1
		} else {
			return nil, fmt.Errorf("%s %s", which, describeBadRecipient(key))
		}
	}
	if postQuantum > 0 && postQuantum < len(keys) {
		return nil, errors.New("post-quantum keys (age1pq1...) can't be combined with other keys for encryption")
	}
	return recipients, nil
}

// describeBadRecipient says why key is not a public key.
func describeBadRecipient(key string) string {
	switch {
	case HasPrivateKey(key):
		return "is a private key; keep it secret, and give its public key, which begins with age1"
	case strings.HasPrefix(key, publicPrefix):
		return "is mistyped or incomplete, or needs a plugin of age, which muster does not run"
	case strings.HasPrefix(key, "ssh-"):
		return "is an SSH key; muster needs a public key of age, which begins with age1"
	}
	return "is not a public key of age, which begins with age1"
}

// Keys holds the age private keys that decrypt backups. A nil *Keys has none.
type Keys struct{ identities []age.Identity }

// ReadKeys reads files that age-keygen has written. Its errors never quote a key.
func ReadKeys(paths ...string) (*Keys, error) {
	keys := new(Keys)
	for _, path := range paths {
		text, err := textfile.ReadSettings(path)
		switch {
		case err == nil:
		case HasPrivateKey(path):
			return nil, errors.New("give the name of the file that has the private key, not the key itself")
		case CheckRecipients([]string{path}) == nil:
			return nil, errors.New("a public key can't decrypt backups; give the file that has the private key")
		default:
			return nil, fmt.Errorf("read the key: %w", err)
		}
		if err := keys.add(path, text); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// add adds the keys in text, which is the content of the file at path.
func (k *Keys) add(path, text string) error {
	before, public := len(k.identities), false
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		switch {
		case line == "":
		case strings.HasPrefix(strings.TrimPrefix(line, "Public key: "), publicPrefix): // as age-keygen prints it
			public = true
		case strings.HasPrefix(line, "age-encryption.org/"), strings.Contains(line, "BEGIN AGE ENCRYPTED FILE"):
			return fmt.Errorf("%s is itself encrypted; decrypt it with `age -d` first", path)
		default:
			found, err := age.ParseIdentities(strings.NewReader(line))
			if err != nil {
				return fmt.Errorf("%s:%d: this is not a whole private key of age, which begins with %s", path, i+1, privatePrefix)
			}
			k.identities = append(k.identities, found...)
		}
	}
	switch {
	case len(k.identities) > before:
		return nil
	case public:
		return fmt.Errorf("%s has only a public key; decrypting needs the private key, which begins with %s", path, privatePrefix)
	}
	return fmt.Errorf("%s has no private key", path)
}

// NewKey returns the content of a new key file, and its public key.
func NewKey() (file []byte, recipient string, err error) {
	id, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, "", err
	}
	recipient = id.Recipient().String()
	created := time.Now().Format(time.RFC3339)
	return fmt.Appendf(nil, "# created: %s\n# public key: %s\n%s\n", created, recipient, id), recipient, nil
}

// decrypt returns the plain text of src, which is the body of the named file.
func (k *Keys) decrypt(name string, src io.Reader) (io.Reader, error) {
	if k == nil || len(k.identities) == 0 {
		return nil, fmt.Errorf("%w, and no private key was given: %s", ErrNoKey, name)
	}
	plain, err := age.Decrypt(src, k.identities...)
	if _, wrongKey := errors.AsType[*age.NoIdentityMatchError](err); wrongKey {
		return nil, fmt.Errorf("%w to another key than those that were given: %s", ErrNoKey, name)
	}
	if err != nil {
		return nil, damaged(name, "%v", err)
	}
	return plain, nil
}
