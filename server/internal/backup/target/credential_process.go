package target

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
)

var (
	quotedPattern   = regexp.MustCompile(`"([^"]*)"|'([^']*)'`)
	argumentPattern = regexp.MustCompile(`("[^"]*"|'[^']*'|\S)+`)
)

// withoutShell returns provider, unless that runs the credential_process of p or of its source_profile. It then
// returns one that doesn't need sh, which muster's container image lacks, and never quotes the output of the process.
func (p profile) withoutShell(provider aws.CredentialsProvider) aws.CredentialsProvider {
	source := &p.SharedConfig
	for source.Source != nil {
		source = source.Source
	}
	args := argumentPattern.FindAllString(p.files.lookup(source.Profile, "credential_process"), -1) // with all its quotes
	if len(args) == 0 || !aws.IsCredentialsProvider(provider, (*processcreds.Provider)(nil)) {
		return provider
	}
	for i := range args {
		args[i] = quotedPattern.ReplaceAllString(args[i], "$1$2")
	}
	return aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(ctx context.Context) (aws.Credentials, error) {
		ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.WaitDelay = time.Second
		out, err := cmd.Output()
		if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			return aws.Credentials{}, fmt.Errorf("credential_process: %w", err)
		}
		var r processcreds.CredentialProcessResponse
		if json.Unmarshal([]byte(trim(string(out))), &r) != nil || r.AccessKeyID == "" {
			return aws.Credentials{}, errors.New("the credential_process did not print a JSON object with an AccessKeyId")
		}
		v := credentials.NewStaticCredentialsProvider(r.AccessKeyID, r.SecretAccessKey, r.SessionToken).Value
		// Run the process again a minute before the keys expire, or after a few minutes if they don't.
		v.CanExpire, v.Expires = true, cmp.Or(r.Expiration, new(time.Now().Add(5*time.Minute))).Add(-time.Minute)
		return v, nil
	}))
}
