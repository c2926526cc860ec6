package backupcmd

import (
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// addS3Flags registers the flags that say how to reach a bucket.
func addS3Flags(flags *pflag.FlagSet, c *target.Config) {
	flags.StringVar(&c.Endpoint, "s3-endpoint", "", "URL of the S3 server (default: AWS_ENDPOINT_URL, or AWS)")
	flags.StringVar(&c.Region, "s3-region", "", "region of the bucket (default: AWS_REGION, or what the server says)")
	flags.BoolVar(&c.PathStyle, "s3-path-style", false, "put the bucket in the path of requests, not in the host name")
	flags.StringVar(&c.CAFile, "s3-ca-file", "", "file with the certificates of the S3 server's authority")
}

// S3Arguments returns the flags for the S3 options of c, quoted for a shell.
func S3Arguments(c target.Config) (args []string) {
	for _, flag := range [][2]string{{"--s3-endpoint", c.Endpoint}, {"--s3-region", c.Region}, {"--s3-ca-file", c.CAFile}} {
		if flag[1] != "" {
			args = append(args, flag[0], wording.ShellQuote(flag[1]))
		}
	}
	if c.PathStyle {
		args = append(args, "--s3-path-style")
	}
	return args
}
