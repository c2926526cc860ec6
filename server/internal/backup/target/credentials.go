package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"
	"unicode"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsretry "github.com/aws/aws-sdk-go-v2/aws/retry"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go/logging"
)

// fetchTimeout limits the time to obtain temporary credentials, whether from a server or from a helper program.
const fetchTimeout = 20 * time.Second

// awsConfig is what AWS's SDK finds in the environment and in one content of the profile files.
type awsConfig struct {
	aws.Config
	endpoint string // the URL of the S3 server, or ""
	files    profileFiles
	token    stscreds.IdentityTokenRetriever // nil without a web identity
}

// loadAWS loads this machine's settings for AWS. It sends no request.
func loadAWS(ctx context.Context, options ...func(*config.LoadOptions) error) (_ *awsConfig, err error) {
	c, session := new(awsConfig), cmp.Or(os.Getenv("AWS_ROLE_SESSION_NAME"), "muster")
	if c.files, err = readProfileFiles(); err != nil {
		return nil, err
	}
	c.Config, err = config.LoadDefaultConfig(ctx, append(options,
		config.WithSharedConfigFiles([]string{c.files[0].path}),
		config.WithSharedCredentialsFiles([]string{c.files[1].path}),
		config.WithRetryer(newRetryer),
		config.WithLogger(logging.Nop{}),
		config.WithDefaultsMode(aws.DefaultsModeLegacy), // the mode auto asks the metadata service
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, session)
		}),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			o.RoleSessionName, o.Client, c.token = cmp.Or(o.RoleSessionName, session), c, o.TokenRetriever
		}))...)
	if err != nil {
		return nil, errors.New("load the settings for S3: " + sanitize(err.Error())) // must not wrap fs.ErrNotExist
	}
	c.endpoint = aws.ToString(s3.NewFromConfig(c.Config).Options().BaseEndpoint)
	return c, nil
}

// AssumeRoleWithWebIdentity calls STS. The chain's own client would ignore AWS_ENDPOINT_URL, and send the token to AWS.
func (c *awsConfig) AssumeRoleWithWebIdentity(ctx context.Context, in *sts.AssumeRoleWithWebIdentityInput, options ...func(*sts.Options),
) (*sts.AssumeRoleWithWebIdentityOutput, error) {
	return sts.NewFromConfig(c.Config).AssumeRoleWithWebIdentity(ctx, in, options...)
}

// newRetryer returns the policy for repeating requests for credentials.
func newRetryer() aws.Retryer {
	return awsretry.NewStandard(func(o *awsretry.StandardOptions) {
		o.MaxAttempts = maxAttempts
		o.Backoff = awsretry.BackoffDelayerFunc(func(attempt int, _ error) (time.Duration, error) { return retryPause(attempt), nil })
		o.Retryables = append(o.Retryables, awsretry.RetryableHTTPStatusCode{Codes: map[int]struct{}{http.StatusTooManyRequests: {}}})
	})
}

// currentAWS returns the settings with b's credentials. It loads them again if the profile files have changed.
func (b *bucket) currentAWS(ctx context.Context) (*awsConfig, error) {
	files, err := readProfileFiles()
	if c := b.aws.Load(); err == nil && c != nil && c.files == files {
		return c, nil
	}
	c, err := b.loadAWS(ctx)
	if err != nil {
		return nil, err
	}
	// The SDK's chain ends with the metadata service of EC2, which muster uses only on request.
	if p, ok := c.Credentials.(aws.CredentialProviderSource); ok && !strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "false") {
		if sources := p.ProviderSources(); len(sources) == 0 || sources[0] == aws.CredentialSourceIMDS {
			return nil, fmt.Errorf("no S3 credentials in the environment, %s or %s: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, "+
				"or AWS_PROFILE, or AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance", files[1].path, files[0].path)
		}
	}
	b.aws.Store(c)
	return c, nil
}

// credentials returns the keys for a request. If their source is down or throttles, the error wraps [ErrUnavailable].
func (b *bucket) credentials(ctx context.Context) (aws.Credentials, error) {
	c, err := b.currentAWS(ctx)
	if err != nil {
		return aws.Credentials{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	k, err := c.Credentials.Retrieve(ctx)
	k.Source = strings.NewReplacer(config.CredentialsSourceName, "the environment", "SharedConfigCredentials: ", "").Replace(k.Source)
	for _, key := range []*string{&k.AccessKeyID, &k.SecretAccessKey, &k.SessionToken} {
		*key = strings.TrimSpace(*key) // echo leaves a line break in a Kubernetes Secret
	}
	if err == nil && strings.ContainsFunc(k.AccessKeyID+k.SecretAccessKey+k.SessionToken, unicode.IsControl) {
		err = errors.New("a key from " + k.Source + " contains a line break or another control character")
	}
	if err == nil {
		return k, nil
	}
	b.aws.Store(nil) // the SDK would remember the failure after the cause is gone
	if ctx.Err() != nil || newRetryer().IsErrorRetryable(err) && isTransient(connectionError{err}) {
		return k, unavailable{reworded{c.explain(err), err}}
	}
	return k, errors.New(c.explain(err)) // must not wrap fs.ErrNotExist
}

// explain describes a failure to get credentials, without secrets.
func (c *awsConfig) explain(err error) string {
	if attempt, ok := errors.AsType[*awshttp.ResponseError](err); ok {
		err = attempt.Err // without the long trail of the SDK's operations
	}
	var token []byte // STS may quote it
	if c.token != nil {
		token, _ = c.token.GetIdentityToken()
	}
	text, _, quoted := strings.Cut(err.Error(), "process output: ")
	if quoted {
		text = "the output of the credential_process is not valid JSON"
	}
	return "get S3 credentials: " + sanitize(text, strings.TrimSpace(string(token)))
}
