package target

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"sync"

	"github.com/aws/aws-sdk-go-v2/config"
)

// profileFiles are AWS's config file and its credentials file.
type profileFiles [2]struct{ path, text string }

// unreadablePattern matches what makes the SDK silently skip a profile, and go on to other credentials.
var unreadablePattern = regexp.MustCompile(`\x{feff}|\x00|\r[^\r\n]`)

// nestedPattern matches a profile with an indented endpoint_url. The SDK ignores that, and would send the backups to AWS.
var nestedPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^\[(?:profile +)?(\S+?)\].*(?:\n(?:[^\[\n].*)?)*?\ns3 *=\s*?(?:\n[ \t].*)*?\n[ \t]+endpoint_url`)
})

// readProfileFiles reads the files that the SDK will read.
func readProfileFiles() (files profileFiles, _ error) {
	files[0].path = cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())
	files[1].path = cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())
	for i, f := range files {
		data, _ := os.ReadFile(f.path) // the SDK too skips a file that it can't open
		if files[i].text = string(data); unreadablePattern.Match(data) {
			return files, fmt.Errorf("%s has a byte order mark, is in UTF-16, or ends lines with CR alone: save it as plain UTF-8", f.path)
		}
		for _, m := range nestedPattern().FindAllStringSubmatch(files[i].text, -1) {
			if m[1] == profileName() {
				return files, fmt.Errorf("%s: move the endpoint_url below \"s3 =\" up into the profile %s", f.path, m[1])
			}
		}
	}
	return files, nil
}

// stylePattern matches a section that has an addressing_style. Its groups are the name of the profile and the style.
var stylePattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^\[(?:profile +)?(.+?)\].*(?:\n(?:[^\[\n].*)?)*?\n[ \t]+addressing_style *= *(path|virtual)`)
})

// pathStyle returns the addressing_style of the selected profile, which the SDK doesn't report.
func (files profileFiles) pathStyle() (style PathStyle) {
	for _, m := range stylePattern().FindAllStringSubmatch(files[0].text+"\n"+files[1].text, -1) {
		if m[1] == profileName() {
			style = PathStyleOf(m[2] == "path")
		}
	}
	return style
}

func profileName() string {
	return cmp.Or(os.Getenv("AWS_PROFILE"), os.Getenv("AWS_DEFAULT_PROFILE"), "default")
}
