package etcdapi

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/units"
)

// JWT signs and verifies login tokens that contain the user's name and the revision of users and roles. All members
// need the same keys. After any change of users or roles, a token can't read or write keys. After a change of its
// user's password, it is invalid. A JWT is immutable.
type JWT struct {
	Clock clock.Clock // decides when tokens expire

	method  jwt.SigningMethod
	signing any // nil if this member only verifies tokens
	verify  any
	ttl     time.Duration
}

// String returns the signing method and the lifetime of the tokens, as in --auth-token. It reveals nothing of the keys.
func (j *JWT) String() string {
	return "jwt,sign-method=" + j.method.Alg() + ",ttl=" + units.FormatDuration(j.ttl)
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

// loginClaims is the content of a signed login token.
type loginClaims struct {
	kv.Caller
	// passwordID is the result of [passwordID] at the login. It is empty in the tokens of etcd and of other programs.
	passwordID string
}

// passwordIDClaim is the name of the claim that holds loginClaims.passwordID.
const passwordIDClaim = "password_id"

// passwordID returns a value that changes whenever the user gets another password, or is deleted. The value doesn't
// help to guess the password, because it covers the secret salt of the password's hash.
func passwordID(auth *kv.Auth, user string) string {
	u, _ := auth.User(user)
	sum := sha256.Sum256(u.GetPassword())
	return hex.EncodeToString(sum[:16])
}

// outdated reports whether the user's password in auth may differ from the one at the login. The revision decides only
// for a token without a password ID, because a restore sets the revision back.
//
// So, as in etcd, a token from another signer that names a later revision survives a new password.
func (c loginClaims) outdated(auth *kv.Auth) bool {
	if c.passwordID == "" {
		return auth.Predates(c.Caller)
	}
	return c.passwordID != passwordID(auth, c.Name)
}

// sign returns a login token with the claims c.
func (j *JWT) sign(c loginClaims) (string, error) {
	if j.signing == nil {
		return "", errVerifyOnly
	}
	return jwt.NewWithClaims(j.method, jwt.MapClaims{
		"username": c.Name, "revision": c.Revision, "exp": j.Clock.Now().Add(j.ttl).Unix(), passwordIDClaim: c.passwordID,
	}).SignedString(j.signing)
}

// claims verifies a login token and returns its claims. They have the same names and checks as in etcd, so that the
// tokens of other programs are accepted.
func (j *JWT) claims(text string) (loginClaims, error) {
	claims := jwt.MapClaims{}
	key := func(*jwt.Token) (any, error) { return j.verify, nil }
	_, err := jwt.ParseWithClaims(text, claims, key, jwt.WithValidMethods([]string{j.method.Alg()}), jwt.WithoutClaimsValidation())
	if err != nil {
		return loginClaims{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	// In etcd, a token with an exp of 0 never expires. Package jwt would reject it as expired.
	if claims["exp"] == 0.0 {
		delete(claims, "exp")
	}
	err = jwt.NewValidator(jwt.WithTimeFunc(j.Clock.Now)).Validate(claims)
	name, named := claims["username"].(string)
	revision, dated := claims["revision"].(float64)
	if err != nil || !named || !dated || revision < 0 {
		return loginClaims{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	id, _ := claims[passwordIDClaim].(string)
	return loginClaims{kv.Caller{Name: name, Revision: uint64(revision)}, id}, nil
}

// jwtIsAhead reports whether the request's signed login token is from a later revision than auth, and names a password
// that auth lacks. This member must then catch up before it refuses the token.
func (s *Server) jwtIsAhead(ctx context.Context, auth *kv.Auth) bool {
	if s.cfg.Auth.JWT == nil {
		return false
	}
	c, err := s.cfg.Auth.JWT.claims(loginToken(ctx))
	return err == nil && c.Revision > auth.Revision() && c.outdated(auth)
}

// issuedWithin reports whether a verified login token is at most d old.
func (j *JWT) issuedWithin(text string, d time.Duration) bool {
	var claims jwt.RegisteredClaims
	_, _, err := jwt.NewParser().ParseUnverified(text, &claims)
	return err == nil && claims.ExpiresAt != nil && j.Clock.Now().Add(j.ttl).Sub(claims.ExpiresAt.Time).Abs() <= d
}
