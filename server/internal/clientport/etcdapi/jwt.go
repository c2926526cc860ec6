package etcdapi

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/kv"
)

// JWT signs and verifies login tokens that contain the user's name and the revision of users and roles. All members
// need the same keys. A change of users or roles invalidates all tokens. A JWT is immutable.
type JWT struct {
	Clock clock.Clock // decides when tokens expire

	method  jwt.SigningMethod
	signing any // nil if this member only verifies tokens
	verify  any
	ttl     time.Duration
}

// errVerifyOnly has the same text as in etcd.
var errVerifyOnly = errors.New("auth: token signing attempted with verify-only key")

// ParseTokenSpec parses the value of etcd's flag --auth-token: "simple", or for
// example "jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=10m". It returns nil
// for simple tokens. Without priv-key, tokens are only verified. For HMAC methods,
// priv-key is the file with the shared secret.
func ParseTokenSpec(spec string) (*JWT, error) {
	kind, rest, _ := strings.Cut(spec, ",")
	switch {
	case kind == "simple" && rest == "":
		return nil, nil
	case kind != "jwt":
		return nil, fmt.Errorf("%q: want simple, or jwt,sign-method=…,pub-key=FILE,priv-key=FILE,ttl=…", spec)
	}
	options := map[string]string{}
	for _, o := range strings.Split(rest, ",") {
		key, value, ok := strings.Cut(o, "=")
		switch key {
		case "sign-method", "pub-key", "priv-key", "ttl":
		default:
			return nil, fmt.Errorf("%q: there is no option %q", spec, key)
		}
		if _, twice := options[key]; !ok || twice {
			return nil, fmt.Errorf("%q: want %s=… once", spec, key)
		}
		options[key] = value
	}
	return newJWT(options)
}

func newJWT(options map[string]string) (*JWT, error) {
	j := &JWT{ttl: DefaultTokenTTL, method: jwt.GetSigningMethod(options["sign-method"])}
	if ttl := options["ttl"]; ttl != "" {
		d, err := units.ParseDuration(ttl)
		if err != nil || d <= 0 {
			return nil, fmt.Errorf("ttl=%s: want a time such as 10m", ttl)
		}
		j.ttl = d
	}
	if j.method == nil || j.method == jwt.SigningMethodNone {
		return nil, fmt.Errorf("sign-method=%s: want one such as RS256, PS256, ES256, HS256 or EdDSA", options["sign-method"])
	}
	read := func(option string) ([]byte, error) {
		file := options[option]
		if file == "" {
			return nil, nil
		}
		readFile := certs.ReadFile
		if _, ok := j.method.(*jwt.SigningMethodHMAC); ok {
			readFile = os.ReadFile // a secret may be any bytes
		}
		b, err := readFile(file)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", option, err)
		}
		return b, nil
	}
	private, err := read("priv-key")
	if err != nil {
		return nil, err
	}
	public, err := read("pub-key")
	if err != nil {
		return nil, err
	}
	if err := j.setKeys(private, public); err != nil {
		return nil, fmt.Errorf("keys for %s: %w", j.method.Alg(), err)
	}
	return j, nil
}

// setKeys parses the keys that the signing method needs.
func (j *JWT) setKeys(private, public []byte) error {
	switch j.method.(type) {
	case *jwt.SigningMethodHMAC:
		if len(private) == 0 {
			return errors.New("the secret is missing: name its file with priv-key=")
		}
		j.signing, j.verify = private, private
		return nil
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		return setKeyPair[*rsa.PrivateKey, *rsa.PublicKey](j, private, public, jwt.ParseRSAPrivateKeyFromPEM, jwt.ParseRSAPublicKeyFromPEM)
	case *jwt.SigningMethodECDSA:
		return setKeyPair[*ecdsa.PrivateKey, *ecdsa.PublicKey](j, private, public,
			jwt.ParseECPrivateKeyFromPEM, jwt.ParseECPublicKeyFromPEM)
	case *jwt.SigningMethodEd25519:
		return setKeyPair[crypto.PrivateKey, crypto.PublicKey](j, private, public,
			jwt.ParseEdPrivateKeyFromPEM, jwt.ParseEdPublicKeyFromPEM)
	}
	return errors.New("this signing method is not supported")
}

func setKeyPair[Private, Public any](j *JWT, private, public []byte,
	parsePrivate func([]byte) (Private, error), parsePublic func([]byte) (Public, error)) error {
	if len(private) == 0 && len(public) == 0 {
		return errors.New("the keys are missing: name their files with pub-key= and priv-key=")
	}
	if len(public) > 0 {
		key, err := parsePublic(public)
		if err != nil {
			return fmt.Errorf("pub-key: %w", err)
		}
		j.verify = key
	}
	if len(private) == 0 {
		return nil
	}
	key, err := parsePrivate(private)
	if err != nil {
		return fmt.Errorf("priv-key: %w", err)
	}
	own := any(key).(crypto.Signer).Public()
	if j.verify != nil && !own.(interface{ Equal(crypto.PublicKey) bool }).Equal(j.verify) {
		return errors.New("pub-key and priv-key don't belong together")
	}
	j.signing, j.verify = key, own
	return nil
}

// sign returns a login token for c.
func (j *JWT) sign(c kv.Caller) (string, error) {
	if j.signing == nil {
		return "", errVerifyOnly
	}
	return jwt.NewWithClaims(j.method, jwt.MapClaims{
		"username": c.Name, "revision": c.Revision, "exp": j.Clock.Now().Add(j.ttl).Unix(),
	}).SignedString(j.signing)
}

// caller verifies a login token and returns its user. The claims have the same names and checks as in etcd, so that the
// tokens of other programs are accepted.
func (j *JWT) caller(text string) (kv.Caller, error) {
	claims := jwt.MapClaims{}
	key := func(*jwt.Token) (any, error) { return j.verify, nil }
	_, err := jwt.ParseWithClaims(text, claims, key, jwt.WithValidMethods([]string{j.method.Alg()}), jwt.WithTimeFunc(j.Clock.Now))
	name, named := claims["username"].(string)
	revision, dated := claims["revision"].(float64)
	if err != nil || !named || !dated || revision < 0 {
		return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	return kv.Caller{Name: name, Revision: uint64(revision)}, nil
}

// issuedWithin reports whether a verified login token is at most d old.
func (j *JWT) issuedWithin(text string, d time.Duration) bool {
	var claims jwt.RegisteredClaims
	_, _, err := jwt.NewParser().ParseUnverified(text, &claims)
	return err == nil && claims.ExpiresAt != nil && j.Clock.Now().Add(j.ttl).Sub(claims.ExpiresAt.Time).Abs() <= d
}
