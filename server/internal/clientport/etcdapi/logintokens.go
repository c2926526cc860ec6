package etcdapi

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/kv"
)

// DefaultTokenTTL is the time after which an unused login token expires, as in etcd.
const DefaultTokenTTL = 5 * time.Minute

var _ kv.Tokens = (*Tokens)(nil)

// Tokens holds etcd's simple login tokens: random texts that identify a user. Tokens are granted and revoked through
// the log, so all members know them. Each member expires a token by itself if no request to this member uses it. After
// a restart, a member knows no tokens, and clients authenticate again. All methods may be called concurrently.
//
// A client's token is a random secret, a dot and a log index. In the log, and in Grant, the secret is replaced by its
// hash. Old logs may still have the secret itself.
type Tokens struct {
	ttl time.Duration

	mu     sync.Mutex
	byText map[string]token
	sweep  time.Time // when expired tokens are deleted next
}

type token struct {
	user    string
	expires time.Time
	revoked bool
}

// NewTokens returns an empty set of login tokens that expire after ttl. The default is [DefaultTokenTTL].
func NewTokens(ttl time.Duration) *Tokens {
	if ttl <= 0 {
		ttl = DefaultTokenTTL
	}
	return &Tokens{ttl: ttl, byText: map[string]token{}}
}

// Grant stores text as a valid login token of user.
func (t *Tokens) Grant(text, user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.byText[text] = token{user: user, expires: now.Add(t.ttl)}
	if now.Before(t.sweep) {
		return
	}
	t.sweep = now.Add(t.ttl)
	maps.DeleteFunc(t.byText, func(_ string, tok token) bool { return now.After(tok.expires) })
}

// Forget invalidates all login tokens of user.
func (t *Tokens) Forget(user string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for text, tok := range t.byText {
		if tok.user == user {
			tok.revoked = true // it is kept until it expires; see [watchStream.mayWatch]
			t.byText[text] = tok
		}
	}
}

// ForgetAll invalidates all login tokens.
func (t *Tokens) ForgetAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.byText)
}

// user returns the user of a valid login token, and extends the token's lifetime.
func (t *Tokens) user(text string) (string, bool) {
	if tok, ok := t.use(text); ok && !tok.revoked {
		return tok.user, true
	}
	return "", false
}

// use returns a login token that has not expired, and extends its lifetime. The token may be revoked.
func (t *Tokens) use(text string) (token, bool) {
	secret, index, _ := strings.Cut(text, ".")
	if strings.HasPrefix(secret, hashPrefix) { // whoever reads the log knows this text
		return token{}, false
	}
	hashed := hashSecret(secret) + "." + index
	t.mu.Lock()
	defer t.mu.Unlock()
	tok, ok := t.byText[hashed]
	if ok {
		text = hashed
	} else {
		tok, ok = t.byText[text]
	}
	now := time.Now()
	if !ok || now.After(tok.expires) {
		return token{}, false
	}
	tok.expires = now.Add(t.ttl)
	t.byText[text] = tok
	return tok, true
}

// indexOf returns the index of the log entry that granted a login token. The index is the part of the token after the
// dot.
func indexOf(text string) (index uint64, ok bool) {
	_, after, found := strings.Cut(text, ".")
	index, err := strconv.ParseUint(after, 10, 64)
	return index, found && err == nil
}

// localPrefix begins the secret of a login token that only one member knows. It has the Unix time of the login.
const localPrefix = "local-%d-"

// isRecentLocalToken reports whether a login token claims to be a local one that may not have expired yet.
func isRecentLocalToken(text string) bool {
	var issued int64
	_, err := fmt.Sscanf(text, localPrefix, &issued)
	return err == nil && time.Since(time.Unix(issued, 0)).Abs() < DefaultTokenTTL
}

// hashPrefix marks a login token's secret as hashed. No unhashed secret begins with it.
const hashPrefix = "sha256:"

// hashSecret returns the hash that is stored in the log in place of a login token's secret.
func hashSecret(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hashPrefix + hex.EncodeToString(sum[:])
}
