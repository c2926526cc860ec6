package target

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"unicode"

	"github.com/minio/minio-go/v7"
)

// foreignResponse is a response that is not in the format of S3, such as the error page of a proxy.
type foreignResponse struct {
	status     int
	region     string // of the bucket, if a header names it
	wantsHTTPS bool
}

func (e foreignResponse) Error() string {
	return fmt.Sprintf("HTTP status %d %s", e.status, http.StatusText(e.status))
}

// response returns the server's response in err, or the zero value if there was none.
func response(err error) minio.ErrorResponse {
	if f, ok := errors.AsType[foreignResponse](err); ok {
		return minio.ErrorResponse{StatusCode: f.status, Region: f.region}
	}
	r, _ := errors.AsType[minio.ErrorResponse](err)
	return r
}

// maxTries returns how often a request is sent if it keeps failing with err.
func maxTries(err error) int {
	const busy, broken = 7, 4 // with delays of about 5 s and 0.5 s in all
	r := response(err)
	switch r.Code {
	case "SlowDown", "RequestTimeout", "Throttling", "ThrottlingException", "RequestLimitExceeded", "OperationAborted":
		return busy
	case "BadDigest", "XAmzContentSHA256Mismatch", "IncompleteBody":
		return broken
	}
	switch r.StatusCode {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return busy
	case http.StatusInternalServerError, http.StatusBadGateway, http.StatusGatewayTimeout:
		return broken
	}
	transport, ok := errors.AsType[*url.Error](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || r.StatusCode != 0 || transport.Timeout() || untrusted || errors.Is(err, http.ErrSchemeMismatch) {
		return 1
	}
	return broken
}

// otherRegion returns the bucket's region if err says that the request used the wrong one, and otherwise "".
func otherRegion(err error, used string) string {
	r := response(err)
	redirected := r.StatusCode/100 == 3
	refused := r.Code == minio.AuthorizationHeaderMalformed || r.Code == minio.InvalidRegion ||
		r.Code == "IllegalLocationConstraintException"
	if (redirected || refused) && r.Region != used && regionPattern.MatchString(r.Region) {
		return r.Region
	}
	return ""
}

// explain returns an error that names the likely cause of a failed request, and contains no secret.
func (b *bucket) explain(err error, k keys, region string) error {
	if actual := otherRegion(err, region); actual != "" {
		return fmt.Errorf("the bucket is in the region %s, not %s: correct the S3 region", actual, region)
	}
	r := response(err)
	if r.Code == "" {
		return b.explainConnection(err)
	}
	var hint string
	switch r.Code {
	case minio.NoSuchKey:
		return fs.ErrNotExist
	case minio.NoSuchBucket:
		hint = fmt.Sprintf("the bucket %s does not exist at %s: create it", b.name, b.endpoint)
	case "InvalidAccessKeyId":
		hint = fmt.Sprintf("%s does not know the access key from %s", b.endpoint, k.origin)
	case "SignatureDoesNotMatch":
		hint = "the secret key from " + k.origin + " is wrong, or a proxy changes the requests"
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired":
		hint = "the session token from " + k.origin + " has expired or is invalid"
	case "RequestTimeTooSkewed":
		hint = "the clocks of this machine and of the server differ too much"
	case minio.AccessDenied, "AllAccessDisabled":
		hint = "the credentials from " + k.origin + " lack the permission, or the bucket is read-only"
	case minio.AuthorizationHeaderMalformed, minio.InvalidRegion, "PermanentRedirect", "IllegalLocationConstraintException":
		hint = "the S3 region " + region + " or the endpoint is probably wrong for this bucket"
	case "InvalidObjectState":
		hint = "the file is in an archive storage class, and has to be restored in S3 first"
	default:
		hint = b.endpoint.String() + " refused the request"
		if r.Code == "SlowDown" || r.StatusCode == http.StatusTooManyRequests {
			hint = b.endpoint.String() + " throttles requests"
		}
	}
	return fmt.Errorf("%s (%s)", hint, sanitize(r.Code+": "+r.Error(), k.secret, k.token))
}

// explainConnection explains a request that got no response from an S3 server.
func (b *bucket) explainConnection(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err // without the long URL
	}
	foreign, isForeign := errors.AsType[foreignResponse](err)
	_, unknownAuthority := errors.AsType[x509.UnknownAuthorityError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	network, _ := errors.AsType[*net.OpError](err)
	var hint string
	switch {
	case foreign.wantsHTTPS:
		hint = "the server expects https://, not http://"
	case isForeign && maxTries(err) > 1:
		hint = "the server is unavailable or overloaded"
	case isForeign:
		hint = "the response is not from an S3 server: check the endpoint and its port"
	case unknownAuthority:
		hint = "the server's certificate is from an unknown authority: name the authority as the S3 CA file or in AWS_CA_BUNDLE"
	case notTLS || errors.Is(err, http.ErrSchemeMismatch):
		hint = "the server does not use TLS: begin the endpoint with http://"
	case network != nil && network.Op == "dial":
		hint = "the server is unreachable"
	}
	return fmt.Errorf("%s: %s: %w", b.endpoint, cmp.Or(hint, "the request failed"), err)
}

// sanitize makes a server's message fit for a log: one short line without the secrets.
func sanitize(message string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			message = strings.ReplaceAll(message, secret, "***")
		}
	}
	words := strings.FieldsFunc(message, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
	return fmt.Sprintf("%.300s", strings.Join(words, " "))
}
