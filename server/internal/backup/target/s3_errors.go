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
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/aws/aws-sdk-go-v2/aws"
)

// responseError is a response that doesn't report success. If it has no code, it is not in the format of S3, like the
// error page of a proxy.
type responseError struct {
	Code, Message string
	Region        string // of the bucket, if the response names it
	status        int
	wantsHTTPS    bool
}

func (e responseError) Error() string {
	return fmt.Sprintf("HTTP status %d %s", e.status, http.StatusText(e.status))
}

// response returns the server's response in err, or the zero value if there was none.
func response(err error) responseError {
	r, _ := errors.AsType[responseError](err)
	return r
}

// reworded gives an error another text.
type reworded struct {
	text string
	err  error
}

func (e reworded) Error() string { return e.text }

func (e reworded) Unwrap() error { return e.err }

// lockedPattern matches the errors with which S3 servers refuse to change a locked object. There is no standard code.
var lockedPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)object.?lock|\bWORM\b|retention|immutable|legal.?hold|UnderActiveHold`)
})

// isRefusal reports whether a response says that a permission is missing, or that an object is locked.
func isRefusal(r responseError) bool {
	switch r.Code {
	case "AccessDenied", "AllAccessDisabled", "MethodNotAllowed", "Forbidden":
		return true
	}
	return r.status/100 == 4 && (strings.HasPrefix(r.Code, "KMS.") && r.Code != "KMS.ThrottlingException" ||
		lockedPattern().MatchString(r.Code+" "+r.Message))
}

func isThrottled(r responseError) bool {
	return r.status == http.StatusTooManyRequests || r.Code == "RequestLimitExceeded" ||
		strings.HasPrefix(r.Code, "SlowDown") || strings.Contains(r.Code, "Throttl")
}

// connectionError is the error of a request that got no response.
type connectionError struct{ error }

func (e connectionError) Unwrap() error { return e.error }

// isTransient reports whether the failure of a request may be temporary.
func isTransient(err error) bool {
	if r := response(err); r.status != 0 {
		return r.status >= 500 && r.status != http.StatusNotImplemented && r.status != http.StatusInsufficientStorage ||
			r.status == http.StatusRequestTimeout || r.Code == "RequestTimeout" || isThrottled(r)
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	network, _ := errors.AsType[*net.OpError](err)
	if untrusted || notTLS || network != nil && network.Op == "remote error" { // the last is an alert of TLS
		return false
	}
	_, broken := errors.AsType[connectionError](err)
	// Match the text, because net/http has no error type for a server that doesn't speak HTTP.
	return broken && !strings.Contains(err.Error(), "malformed HTTP") || errors.Is(err, ErrUnavailable)
}

// isUnreachable reports whether no connection could be made.
func isUnreachable(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	return ok && (e.Op == "dial" || e.Op == "proxyconnect")
}

func isUnknownHost(err error) bool {
	e, ok := errors.AsType[*net.DNSError](err)
	return ok && e.IsNotFound
}

// isTimeout reports whether the target has not responded in time. The end of the caller's context doesn't count.
func isTimeout(err error) bool {
	_, stalled := errors.AsType[stallError](err)
	connection, _ := errors.AsType[connectionError](err)
	e, ok := errors.AsType[net.Error](connection.error)
	return stalled || ok && e.Timeout()
}

// otherRegion returns the bucket's region if err says that the request used the wrong one, and otherwise "".
func otherRegion(err error, used string) string {
	r := response(err)
	redirected := r.status/100 == 3
	refused := r.Code == "AuthorizationHeaderMalformed" || r.Code == "InvalidRegion" ||
		r.Code == "IllegalLocationConstraintException"
	if (redirected || refused) && r.Region != used && regionPattern.MatchString(r.Region) {
		return r.Region
	}
	return ""
}

// explain returns an error that names the likely cause of a failed request, and contains no secret.
func (b *bucket) explain(err error, k aws.Credentials, region string) error {
	if actual := otherRegion(err, region); actual != "" {
		return fmt.Errorf("the bucket is in the region %s, not %s: correct the S3 region", actual, region)
	}
	r := response(err)
	if r.Code == "" {
		return b.explainConnection(err)
	}
	detail := sanitize(r.Code+": "+cmp.Or(r.Message, r.Error()), k.SecretAccessKey, k.SessionToken)
	if isRefusal(r) {
		return fmt.Errorf("%w: the credentials from %s lack the permission, or the bucket is read-only or locks its files (%s)",
			fs.ErrPermission, k.Source, detail)
	}
	var hint string
	switch r.Code {
	case "NoSuchKey":
		return fs.ErrNotExist
	case "NoSuchBucket":
		hint = fmt.Sprintf("the bucket %s does not exist at %s: create it", b.name, b.endpoint)
	case "InvalidAccessKeyId":
		hint = fmt.Sprintf("%s does not know the access key from %s", b.endpoint, k.Source)
	case "SignatureDoesNotMatch":
		hint = "the secret key from " + k.Source + " is wrong, or a proxy changes the requests"
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired":
		hint = "the session token from " + k.Source + " has expired or is invalid"
	case "RequestTimeTooSkewed":
		hint = "the clocks of this machine and of the server differ too much"
	case "AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect", "IllegalLocationConstraintException":
		hint = "the S3 region " + region + " or the endpoint is probably wrong for this bucket"
	case "InvalidObjectState":
		return ErrArchived
	default:
		hint = b.endpoint.String() + " refused the request"
		if isThrottled(r) {
			hint = b.endpoint.String() + " throttles requests"
		}
	}
	return reworded{fmt.Sprintf("%s (%s)", hint, detail), r}
}

// explainConnection explains a request that got no response from an S3 server.
func (b *bucket) explainConnection(err error) error {
	foreign, isForeign := errors.AsType[responseError](err)
	_, unknownAuthority := errors.AsType[x509.UnknownAuthorityError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	var hint string
	switch {
	case foreign.wantsHTTPS:
		hint = "the server expects https://, not http://"
	case isForeign && isTransient(err):
		hint = "the server is unavailable or overloaded"
	case foreign.status == http.StatusRequestEntityTooLarge:
		hint = "the server or a proxy must accept requests of 8 MiB"
	case foreign.status == http.StatusForbidden:
		hint, err = "a proxy refuses the request, or the endpoint is wrong", fmt.Errorf("%w: %w", err, fs.ErrPermission)
	case isForeign:
		hint = "the response is not from an S3 server: check the endpoint and its port"
	case unknownAuthority:
		hint = "the server's certificate is from an unknown authority: name the authority as the S3 CA file or in AWS_CA_BUNDLE"
	case notTLS:
		hint = "the server does not use TLS: begin the endpoint with http://"
	case isUnreachable(err):
		hint = "the server is unreachable"
	}
	if _, wrongName := errors.AsType[x509.HostnameError](err); (wrongName || isUnknownHost(err)) && !b.options.UsePathStyle {
		hint = "no server has this name; if it doesn't support buckets in host names, use the path style"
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
