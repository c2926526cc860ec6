package target

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// stsEndpoint returns the URL of the STS server, which issues the credentials of roles. It never falls back to the
// backup target's endpoint. That endpoint is a cluster-wide setting, and only this machine's own settings may decide
// where its credentials are sent.
func (s *keySource) stsEndpoint(all profiles) (string, error) {
	host := "sts." + s.region + ".amazonaws.com"
	if strings.HasPrefix(s.region, "cn-") {
		host += ".cn"
	}
	u, err := parseEndpoint(cmp.Or(all.endpoint("sts"), host))
	if err != nil {
		return "", fmt.Errorf("AWS_ENDPOINT_URL_STS, AWS_ENDPOINT_URL or the profile's endpoint_url: %w", err)
	}
	return u.String(), nil
}

// webIdentity exchanges the token in a file, such as that of a Kubernetes service account, for credentials.
func (s *keySource) webIdentity(all profiles, file, role string) (keys, error) {
	endpoint, err := s.stsEndpoint(all)
	return keys{origin: "the web identity at " + endpoint, fetch: func(cc *credentials.CredContext) (credentials.Value, error) {
		token, readErr := readText(cc.Context, file)
		sts := credentials.STSWebIdentity{STSEndpoint: endpoint, RoleARN: role}
		sts.GetWebIDTokenExpiry = func() (*credentials.WebIdentityToken, error) {
			return &credentials.WebIdentityToken{Token: trim(token)}, readErr
		}
		v, err := sts.RetrieveWithCredContext(cc)
		if err != nil {
			err = errors.New(sanitize(err.Error(), trim(token)))
		}
		return v, err
	}}, err
}

// assumeRole exchanges the source credentials of the AWS profile p for those of its role_arn.
func (s *keySource) assumeRole(all profiles, p profile, depth int) (keys, error) {
	source, err := s.sourceOf(all, p, depth)
	if err != nil {
		return keys{}, errors.New(err.Error()) // with errNoKeys, other credentials would be used in place of the role
	}
	endpoint, err := s.stsEndpoint(all)
	seconds, _ := strconv.Atoi(p.get("duration_seconds"))
	return keys{origin: "the role in " + p.origin, fetch: func(cc *credentials.CredContext) (v credentials.Value, err error) {
		if v = source.Value; source.fetch != nil {
			if v, err = source.fetch(cc); err != nil {
				return v, fmt.Errorf("%s: %w", source.origin, err)
			}
		}
		sts := credentials.STSAssumeRole{STSEndpoint: endpoint, Options: credentials.STSAssumeRoleOptions{
			AccessKey: v.AccessKeyID, SecretKey: v.SecretAccessKey, SessionToken: v.SessionToken,
			RoleARN: p.get("role_arn"), RoleSessionName: cmp.Or(p.get("role_session_name"), "muster"),
			ExternalID: p.get("external_id"), DurationSeconds: seconds, Location: s.region,
		}}
		return sts.RetrieveWithCredContext(cc)
	}}, err
}

// sourceOf returns the credentials with which the role of p is assumed.
func (s *keySource) sourceOf(all profiles, p profile, depth int) (keys, error) {
	switch source := p.get("credential_source"); {
	case p.get("mfa_serial") != "":
		return keys{}, errUnsupported(p, "mfa_serial")
	case depth == maxRoles:
		return keys{}, fmt.Errorf("the source_profile in %s is part of a loop", p.origin)
	case p.get("source_profile") != "":
		return s.fromProfile(all, p.get("source_profile"), depth+1)
	case source == "Environment":
		return staticKeys("the environment", env, strings.ToUpper)
	case source == "EcsContainer" && inContainer(),
		source == "Ec2InstanceMetadata" && !strings.EqualFold(env("AWS_EC2_METADATA_DISABLED"), "true"):
		return metadataKeys(), nil
	}
	return keys{}, fmt.Errorf("the role_arn in %s needs a source_profile, or a credential_source that is available", p.origin)
}

func inContainer() bool {
	return env("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "" || env("AWS_CONTAINER_CREDENTIALS_FULL_URI") != ""
}

// metadataKeys returns AWS credentials from the container's endpoint, or else from instance metadata. It uses no proxy.
func metadataKeys() keys {
	iam := &credentials.IAM{Client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}}
	if inContainer() {
		return keys{origin: "the role of the container", fetch: iam.RetrieveWithCredContext}
	}
	iam.Endpoint = strings.TrimSuffix(env("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	return keys{origin: "the role of the instance", fetch: iam.RetrieveWithCredContext}
}

var (
	quotedPattern   = regexp.MustCompile(`"([^"]*)"|'([^']*)'`)
	argumentPattern = regexp.MustCompile(`("[^"]*"|'[^']*'|\S)+`)
)

// runProcess returns a fetchFunc that runs the command of a credential_process, without a shell.
func runProcess(command string) fetchFunc {
	args := argumentPattern.FindAllString(command, -1)
	for i := range args {
		args[i] = quotedPattern.ReplaceAllString(args[i], "$1$2")
	}
	return func(cc *credentials.CredContext) (v credentials.Value, err error) {
		cmd := exec.CommandContext(cc.Context, args[0], args[1:]...)
		cmd.WaitDelay = time.Second
		out, err := cmd.Output()
		if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			return v, err // without the output, which may contain a secret
		}
		if json.Unmarshal([]byte(trim(string(out))), &v) != nil {
			return v, errors.New("the output is not a JSON object with AccessKeyId and SecretAccessKey")
		}
		return v, nil
	}
}
