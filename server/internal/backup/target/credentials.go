package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	// fetchTimeout limits the time to obtain temporary credentials, whether from a server or from a helper program.
	fetchTimeout = 20 * time.Second
	// maxRoles limits the length of a chain of source_profile references in AWS's config files.
	maxRoles = 8
)

// A fetchFunc returns credentials, as the providers of minio-go do.
type fetchFunc func(*credentials.CredContext) (credentials.Value, error)

// keys are the credentials with which requests are signed.
type keys struct {
	credentials.Value
	origin string    // where they come from, for messages
	fetch  fetchFunc // nil if the credentials are static
}

// A keySource chooses where the credentials for S3 come from. minio-go sends every request for them: to STS, to SSO
// and to the metadata services. This package reads the profiles and picks the source, because as of minio-go 7.4:
//
//   - Chain drops the errors of its providers. A broken source silently leads to another identity, or to none.
//   - FileAWSCredentials ignores a profile's role_arn, region and endpoint_url. It can't read UTF-16, and its error
//     for a malformed line quotes the line, which may hold a secret.
//   - FileAWSCredentials runs a credential_process without a timeout, splits quoted arguments at spaces, and refuses a
//     command that has no arguments.
//   - Credentials fails when an early renewal fails, although the old keys are still valid.
//
// Package config of aws-sdk-go-v2 has the whole chain, but would add 14 modules and 80,000 lines to the build. By
// default it also runs a credential_process with sh, which muster's container image lacks.
type keySource struct {
	transport *http.Transport
	region    string   // for STS
	cache     sync.Map // temporary *credentials.Credentials, by the content of the profiles
}

// get returns the current credentials. It reads the files each time, so that a change takes effect at once.
func (s *keySource) get(ctx context.Context) (keys, error) {
	k, all, err := s.find(ctx)
	if err != nil || k.fetch == nil {
		return k, err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	entry, _ := s.cache.LoadOrStore(fmt.Sprint(all), credentials.New(&renewing{fetch: k.fetch}))
	cached, _ := entry.(*credentials.Credentials)
	k.Value, err = cached.GetWithContext(&credentials.CredContext{Context: ctx, Client: &http.Client{Transport: s.transport}})
	if err != nil {
		return k, fmt.Errorf("get S3 credentials from %s: %s", k.origin, sanitize(cause(ctx, err).Error()))
	}
	return k, nil
}

// find searches for credentials in the same order as the AWS tools. It returns the first source it finds, or an error
// if that source is broken. It makes no network requests, and selects a metadata service only if configured to.
func (s *keySource) find(ctx context.Context) (keys, profiles, error) {
	if env("AWS_ACCESS_KEY_ID") != "" || env("AWS_SECRET_ACCESS_KEY") != "" {
		k, err := staticKeys("the environment", env, strings.ToUpper)
		if name := profileName(); err == nil && name != "default" {
			if all, _ := readProfiles(ctx); all[name].get("credential_source") == "Environment" {
				k, err = s.fromProfile(all, name, 0)
				return k, all, err
			}
		}
		return k, nil, err
	}
	all, err := readProfiles(ctx)
	if file := env("AWS_WEB_IDENTITY_TOKEN_FILE"); file != "" {
		k, err := s.webIdentity(all, file, env("AWS_ROLE_ARN"))
		return k, all, err
	}
	if err != nil {
		return keys{}, nil, err
	}
	k, err := s.fromProfile(all, profileName(), 0)
	misnamed := all.selected().values == nil && (profileName() != "default" || env("AWS_SHARED_CREDENTIALS_FILE") != "")
	switch {
	case !errors.Is(err, errNoKeys) || misnamed:
		return k, all, err
	case inContainer() || strings.EqualFold(env("AWS_EC2_METADATA_DISABLED"), "false"):
		return metadataKeys(), nil, nil
	}
	return k, nil, fmt.Errorf("%w. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, "+
		"or AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance", err)
}

var errNoKeys = errors.New("no S3 credentials")

// fromProfile returns the credentials of an AWS profile. A profile may get its credentials from another one through
// source_profile; depth is the number of such references that were followed so far.
func (s *keySource) fromProfile(all profiles, name string, depth int) (keys, error) {
	p := all[name]
	static := p.get("aws_access_key_id") != "" || p.get("aws_secret_access_key") != ""
	switch {
	case p.values == nil:
		return keys{}, fmt.Errorf("%w: found no profile [%s] in %s", errNoKeys, name, strings.Join(profileFiles(), " or "))
	case p.err != nil:
		return keys{}, p.err
	case p.get("web_identity_token_file") != "":
		return s.webIdentity(all, p.get("web_identity_token_file"), p.get("role_arn"))
	case p.get("role_arn") != "" && (!static || depth == 0 && p.get("source_profile")+p.get("credential_source") != ""):
		return s.assumeRole(all, p, depth)
	case static:
		return staticKeys(p.origin, p.get, strings.ToLower)
	case p.get("credential_process") != "":
		return keys{origin: "the credential_process in " + p.origin, fetch: runProcess(p.values["credential_process"])}, nil
	case p.get("sso_session") != "" || p.get("sso_start_url") != "":
		return keys{origin: p.origin, fetch: (&credentials.FileAWSCredentials{Profile: name}).RetrieveWithCredContext}, nil
	case p.get("login_session") != "":
		return keys{}, errUnsupported(p, "login_session")
	}
	return keys{}, fmt.Errorf("%w: %s has no aws_access_key_id", errNoKeys, p.origin)
}

func errUnsupported(p profile, name string) error {
	return fmt.Errorf("%s in %s is not supported: set the variables that `aws configure export-credentials --format env` prints",
		name, p.origin)
}

// staticKeys reads and validates the access key ID, secret key and session token. The get function looks up a setting
// in the environment or a profile, and spell converts the setting's name to the case used there.
func staticKeys(origin string, get, spell func(string) string) (keys, error) {
	var values [3]string
	for i, name := range []string{"aws_access_key_id", "aws_secret_access_key", "aws_session_token"} {
		switch values[i] = get(spell(name)); {
		case values[i] == "" && name != "aws_session_token":
			return keys{}, fmt.Errorf("%s has no %s", origin, spell(name))
		case strings.ContainsFunc(values[i], unicode.IsControl):
			return keys{}, fmt.Errorf("%s in %s contains a line break or another control character", spell(name), origin)
		case name != "aws_secret_access_key" && !isWord(values[i]):
			return keys{}, fmt.Errorf("%s in %s contains a space or a character that is not ASCII", spell(name), origin)
		}
	}
	v := credentials.Value{AccessKeyID: values[0], SecretAccessKey: values[1], SessionToken: values[2]}
	return keys{Value: v, origin: origin}, nil
}

// renewing provides temporary credentials. If a renewal fails, it keeps using the old credentials until they expire.
type renewing struct {
	credentials.Expiry
	fetch fetchFunc
	last  credentials.Value
}

func (r *renewing) Retrieve() (credentials.Value, error) { return r.last, errors.ErrUnsupported }

func (r *renewing) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := r.fetch(cc)
	if err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "" {
		r.last = v
	} else if !time.Now().Before(r.last.Expiration) {
		return v, cmp.Or(err, errors.New("the response has no keys"))
	}
	r.SetExpiration(cmp.Or(r.last.Expiration, time.Now().Add(5*time.Minute)), credentials.DefaultExpiryWindow)
	return r.last, nil
}
