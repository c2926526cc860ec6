package backupcmd

import (
	"errors"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/config"
)

// addS3Flags registers the flags that say how to reach a bucket.
func addS3Flags(flags *pflag.FlagSet, c *target.Config) {
	flags.StringVar(&c.Endpoint, "s3-endpoint", "", "URL of the S3 server (default: AWS_ENDPOINT_URL, or AWS)")
	flags.StringVar(&c.Region, "s3-region", "", "region of the bucket (default: AWS_REGION, or what the server says)")
	pathStyleFlag.Var(flags, &c.PathStyle, "s3-path-style", "true puts the bucket in the path of requests, false in the "+
		"host name (default, or auto: the host name for AWS, Google and Alibaba, otherwise the path)").NoOptDefVal = "true"
	flags.StringVar(&c.CAFile, "s3-ca-file", "", "file with the certificates of the S3 server's authority")
}

// pathStyleFlag is a boolean flag for which false differs from the default.
var pathStyleFlag = config.Kind[target.PathStyle]{
	Name: "bool",
	Parse: func(value string) (target.PathStyle, error) {
		if value == "auto" {
			return 0, nil
		}
		inPath, err := strconv.ParseBool(value)
		if err != nil {
			return 0, errors.New("want true, false or auto")
		}
		return target.PathStyleOf(inPath), nil
	},
	Format: func(style target.PathStyle) string { return strconv.FormatBool(style == target.BucketInPath) },
}

// S3Arguments returns the flags for the S3 options of c, quoted for a shell.
func S3Arguments(c target.Config) (args []string) {
	for _, flag := range [][2]string{{"--s3-endpoint", c.Endpoint}, {"--s3-region", c.Region}, {"--s3-ca-file", c.CAFile}} {
		if flag[1] != "" {
			args = append(args, flag[0], wording.ShellQuote(flag[1]))
		}
	}
	switch {
	case c.PathStyle == target.BucketInPath:
		args = append(args, "--s3-path-style")
	case c.IsVirtualHosted():
		args = append(args, "--s3-path-style=false")
	}
	return args
}
