package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	// roleTimeout limits a request for temporary credentials.
	roleTimeout = 10 * time.Second
	// roleRetry is the shortest time between two renewals of credentials that are still valid.
	roleRetry = 10 * time.Second
)

// A role provides temporary credentials from a server, and renews them after half of their lifetime.
type role struct {
	origin      string
	webIdentity bool
	fetch       func(context.Context) (credentials.Value, error)
	refused     atomic.Bool // S3 has said that the keys have expired

	lock             chan struct{} // guards the following fields; unlike a mutex, a context can end the wait
	keys             keys
	renewAt, expires time.Time
}

// findRole returns the role that the environment names, or nil. A metadata address is used only if
// a variable asks for it.
func findRole(transport *http.Transport, region string) (*role, error) {
	r := &role{lock: make(chan struct{}, 1)}
	switch {
	case env("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		sts := "sts." + region + ".amazonaws.com"
		if strings.HasPrefix(region, "cn-") {
			sts += ".cn"
		}
		endpoint, err := parseEndpoint(cmp.Or(env("AWS_ENDPOINT_URL_STS"), env("AWS_ENDPOINT_URL"), sts))
		if err != nil {
			return nil, fmt.Errorf("AWS_ENDPOINT_URL_STS or AWS_ENDPOINT_URL: %w", err)
		}
		r.origin, r.webIdentity = "the web identity at "+endpoint.String(), true
		r.fetch = func(ctx context.Context) (credentials.Value, error) {
			return assumeRole(ctx, transport, endpoint.String())
		}
	case env("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "" || env("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
		r.origin, r.fetch = "the role of the container", fetchMetadata(transport, "")
	case strings.EqualFold(env("AWS_EC2_METADATA_DISABLED"), "false"):
		endpoint := strings.TrimSuffix(env("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
		r.origin, r.fetch = "the role of the instance", fetchMetadata(transport, endpoint)
	default:
		return nil, nil
	}
	return r, nil
}

// assumeRole exchanges the token in a file, such as that of a Kubernetes service account, for credentials.
func assumeRole(ctx context.Context, transport *http.Transport, endpoint string) (credentials.Value, error) {
	token, err := readText(ctx, env("AWS_WEB_IDENTITY_TOKEN_FILE"))
	if err != nil {
		return credentials.Value{}, err
	}
	sts := credentials.STSWebIdentity{
		Client:      &http.Client{Transport: transport},
		STSEndpoint: endpoint,
		RoleARN:     env("AWS_ROLE_ARN"),
		GetWebIDTokenExpiry: func() (*credentials.WebIdentityToken, error) {
			return &credentials.WebIdentityToken{Token: trim(token)}, nil
		},
	}
	value, err := sts.RetrieveWithCredContext(&credentials.CredContext{Context: ctx})
	if err != nil {
		return value, errors.New(sanitize(err.Error(), trim(token)))
	}
	return value, nil
}

// fetchMetadata returns a function that asks the agent of a container, or else the metadata service of
// an instance. The client reads the container's variables itself. An empty endpoint is the default.
func fetchMetadata(transport *http.Transport, endpoint string) func(context.Context) (credentials.Value, error) {
	direct := transport.Clone()
	direct.Proxy, direct.DisableKeepAlives = nil, true
	return func(ctx context.Context) (credentials.Value, error) {
		iam := credentials.IAM{Client: &http.Client{Transport: direct}, Endpoint: endpoint}
		return iam.RetrieveWithCredContext(&credentials.CredContext{Context: ctx})
	}
}

func (r *role) get(ctx context.Context) (keys, error) {
	select {
	case r.lock <- struct{}{}:
		defer func() { <-r.lock }()
	case <-ctx.Done():
		return keys{}, context.Cause(ctx)
	}
	if r.refused.Swap(false) {
		r.renewAt, r.expires = time.Time{}, time.Time{}
	}
	if time.Now().Before(r.renewAt) {
		return r.keys, nil
	}
	fetchCtx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()
	v, err := r.fetch(fetchCtx)
	if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
		err = errors.New("the response has no keys")
	}
	switch {
	case err == nil:
		r.keys, r.expires = keys{v.AccessKeyID, v.SecretAccessKey, v.SessionToken, r.origin}, v.Expiration
		r.renewAt = time.Now().Add(max(time.Until(r.expires)/2, roleRetry))
	case ctx.Err() != nil:
		return keys{}, context.Cause(ctx)
	case time.Now().Before(r.expires):
		r.renewAt = time.Now().Add(roleRetry)
	default:
		return keys{}, fmt.Errorf("get S3 credentials from %s: %s", r.origin, sanitize(err.Error()))
	}
	return r.keys, nil
}
