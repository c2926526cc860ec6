package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/ratelimit"
	awsretry "github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go/logging"
)

// fetchTimeout limits the time to obtain temporary credentials, whether from a server or from a helper program.
const fetchTimeout = 20 * time.Second

// keys are the credentials with which requests are signed.
type keys struct {
	aws.Credentials
	origin string // where they come from, for messages
}

// A keySource gets credentials from the chain of AWS's SDK, which finds, caches and renews them.
type keySource struct {
	transport *http.Transport
	region    string // for STS
	current   atomic.Pointer[chain]
}

// A chain is the source of credentials that one content of the profile files selects.
type chain struct {
	files    profileFiles
	provider aws.CredentialsProvider
	origin   string
	token    stscreds.IdentityTokenRetriever // nil without a web identity
}

// get returns the current credentials. It reads the files each time, so that a change takes effect at once. If the
// source of the credentials is down or throttles requests, the error wraps [ErrUnavailable].
func (s *keySource) get(ctx context.Context) (keys, error) {
	c, err := s.chain(ctx)
	if err != nil {
		return keys{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	v, err := c.provider.Retrieve(ctx)
	if err = cmp.Or(err, checkKeys(v)); err == nil {
		return keys{v, c.origin}, nil
	}
	var token []byte // STS may quote it
	if c.token != nil {
		token, _ = c.token.GetIdentityToken()
	}
	reason := err
	if attempt, ok := errors.AsType[*awshttp.ResponseError](err); ok {
		reason = attempt.Err // without the long trail of the SDK's operations
	}
	text := "get S3 credentials from " + c.origin + ": " + sanitize(reason.Error(), string(token))
	if ctx.Err() != nil || newRetryer().IsErrorRetryable(err) && isTransient(connectionError{err}) {
		return keys{}, unavailable{reworded{text, err}}
	}
	s.current.Store(nil)            // the SDK would remember the failure after the cause is gone
	return keys{}, errors.New(text) // must not wrap fs.ErrNotExist
}

// chain returns the source of the credentials, or an error if there is none. It sends no request.
func (s *keySource) chain(ctx context.Context) (*chain, error) {
	files, err := readProfileFiles(ctx)
	if c := s.current.Load(); err == nil && c != nil && c.files == files {
		return c, nil
	}
	p, profileErr := files.profile(ctx)
	c := &chain{files: files, origin: "the environment"}
	// The SDK doesn't trim the keys in the environment, and goes on to another identity if one of them is missing.
	static := credentials.NewStaticCredentialsProvider(
		env("AWS_ACCESS_KEY_ID"), env("AWS_SECRET_ACCESS_KEY"), env("AWS_SESSION_TOKEN"))
	if static.Value.AccessKeyID+static.Value.SecretAccessKey != "" && p.CredentialSource != "Environment" {
		c.provider, err = static, checkKeys(static.Value)
	} else if err = cmp.Or(err, profileErr); err == nil {
		err = s.load(ctx, c, p)
	}
	if err != nil {
		return nil, fmt.Errorf("no S3 credentials: %s", err.Error())
	}
	s.current.Store(c)
	return c, nil
}

// load sets the provider of c to the one that the SDK selects.
func (s *keySource) load(ctx context.Context, c *chain, p profile) error {
	// STS is never at the target's endpoint. That is a setting of the cluster, and only this machine's own settings may
	// decide where its credentials are sent.
	var endpoint *string
	if address := p.endpoint("sts"); address != "" {
		u, err := parseEndpoint(address)
		if err != nil {
			return fmt.Errorf("AWS_ENDPOINT_URL_STS, AWS_ENDPOINT_URL or the profile's endpoint_url: %w", err)
		}
		endpoint = new(u.String())
	}
	adjust := func(client *sts.Client) *sts.Client {
		o := client.Options()
		o.BaseEndpoint, o.Credentials = endpoint, p.withoutShell(o.Credentials) // the chain ignores AWS_ENDPOINT_URL
		return sts.New(o)
	}
	session, name := cmp.Or(env("AWS_ROLE_SESSION_NAME"), "muster"), p.Profile
	c.origin = fmt.Sprintf("profile [%s] of %s or %s", profileName(), c.files[1].path, c.files[0].path)
	if env("AWS_WEB_IDENTITY_TOKEN_FILE") != "" {
		name, c.origin = "", "the web identity" // a profile that is named here would come first
	} else if name == "" && (profileName() != "default" || env("AWS_SHARED_CREDENTIALS_FILE") != "") {
		return errors.New("found no " + c.origin)
	}
	var cfg aws.Config
	err := c.files.load(func(paths []string) (err error) {
		cfg, err = config.LoadDefaultConfig(ctx,
			config.WithSharedConfigFiles(paths),
			config.WithSharedCredentialsFiles(paths),
			config.WithSharedConfigProfile(name),
			config.WithRegion(s.region),
			config.WithHTTPClient(s.httpClient()),
			config.WithRetryer(newRetryer),
			config.WithLogger(logging.Nop{}),
			config.WithDefaultsMode(aws.DefaultsModeLegacy), // the mode auto asks the metadata service
			config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
				if client, ok := o.Client.(*sts.Client); ok {
					o.Client, o.RoleSessionName = adjust(client), cmp.Or(o.RoleSessionName, session)
				}
			}),
			config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
				if client, ok := o.Client.(*sts.Client); ok {
					o.Client, o.RoleSessionName = adjust(client), cmp.Or(o.RoleSessionName, session)
					c.token = tokenFile{o.TokenRetriever}
					o.TokenRetriever = c.token
				} else {
					o.RoleARN = "optional" // only for the SDK's check of the options: MinIO's STS needs no role
				}
			}))
		return err
	})
	if err != nil {
		return err
	}
	c.provider = p.withoutShell(cfg.Credentials)

	// The chain ends with the metadata service of EC2, which muster uses only on request.
	var sources []aws.CredentialSource
	if provider, ok := cfg.Credentials.(aws.CredentialProviderSource); ok {
		sources = provider.ProviderSources()
	}
	switch {
	case len(sources) == 0 || sources[0] != aws.CredentialSourceIMDS && sources[0] != aws.CredentialSourceHTTP:
	case p.RoleARN != "":
		return fmt.Errorf("the role_arn in %s needs a source_profile or a credential_source", c.origin)
	case sources[0] == aws.CredentialSourceHTTP:
		c.origin = "the role of the container"
	case strings.EqualFold(env("AWS_EC2_METADATA_DISABLED"), "false"):
		c.origin = "the role of the instance"
	default:
		return fmt.Errorf("there are none in the environment, or in %s. Set AWS_ACCESS_KEY_ID and "+
			"AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance", c.origin)
	}
	return nil
}

// httpClient returns the client for STS and the metadata services. It trusts the same authorities as that for S3.
func (s *keySource) httpClient() aws.HTTPClient {
	return awshttp.NewBuildableClient().WithTimeout(fetchTimeout / 2).WithTransportOptions(func(t *http.Transport) {
		t.DialContext, t.DisableKeepAlives = s.transport.DialContext, true
		if roots := s.transport.TLSClientConfig.RootCAs; roots != nil {
			t.TLSClientConfig.RootCAs = roots.Clone()
		}
		t.Proxy = proxyForKeys
	})
}

// proxyForKeys is like [http.ProxyFromEnvironment], but uses no proxy for the addresses of metadata services.
func proxyForKeys(r *http.Request) (*url.URL, error) {
	if ip, _ := netip.ParseAddr(r.URL.Hostname()); ip.IsLinkLocalUnicast() || netip.MustParsePrefix("fd00:ec2::/32").Contains(ip) {
		return nil, nil
	}
	return http.ProxyFromEnvironment(r)
}

// newRetryer returns the policy for repeating requests for credentials.
func newRetryer() aws.Retryer {
	return awsretry.NewStandard(func(o *awsretry.StandardOptions) {
		o.MaxAttempts, o.RateLimiter = maxAttempts, ratelimit.None
		o.Backoff = awsretry.BackoffDelayerFunc(func(attempt int, _ error) (time.Duration, error) { return retryPause(attempt), nil })
		o.Retryables = append(o.Retryables,
			awsretry.RetryableHTTPStatusCode{Codes: map[int]struct{}{http.StatusTooManyRequests: {}}},
			awsretry.RetryableErrorCode{Codes: map[string]struct{}{"IDPCommunicationError": {}}})
	})
}

// checkKeys returns an error unless v is complete, and fit for an HTTP header.
func checkKeys(v aws.Credentials) error {
	switch {
	case !v.HasKeys():
		return errors.New("AWS_ACCESS_KEY_ID or AWS_SECRET_ACCESS_KEY is missing")
	case strings.ContainsFunc(v.SecretAccessKey, unicode.IsControl):
		return errors.New("AWS_SECRET_ACCESS_KEY contains a line break or another control character")
	case !isWord(v.AccessKeyID + v.SessionToken):
		return errors.New("AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN contains a space, a line break or a character that is not ASCII")
	}
	return nil
}

// tokenFile trims the token of a web identity.
type tokenFile struct {
	stscreds.IdentityTokenRetriever
}

func (f tokenFile) GetIdentityToken() ([]byte, error) {
	token, err := f.IdentityTokenRetriever.GetIdentityToken()
	return []byte(trim(string(token))), err
}
