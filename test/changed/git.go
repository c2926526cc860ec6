package main

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

// changedFiles returns the files changed since HEAD diverged from the base revision, including uncommitted changes and
// untracked files. A renamed file appears under both names. The base defaults to main, or to origin/main if main
// doesn't exist.
func changedFiles(root, base string) ([]string, error) {
	if base == "" {
		base = "main"
		if !hasCommit(root, base) && hasCommit(root, "origin/main") {
			base = "origin/main"
		}
	}
	commit, err := gitLine(root, "merge-base", "--end-of-options", base, "HEAD")
	if err != nil {
		return nil, fmt.Errorf("no merge base with %s: fetch its history, choose another -base, or name the files (%w)",
			base, err)
	}
	var files []string
	for _, args := range [][]string{
		{"diff", "-z", "--name-only", "--no-renames", commit, "--"},
		{"diff", "-z", "--name-only", "--no-renames", "--cached", commit, "--"},
		{"ls-files", "-z", "--others", "--exclude-standard"},
	} {
		names, err := gitNames(root, args...)
		if err != nil {
			return nil, err
		}
		files = append(files, names...)
	}
	slices.Sort(files)
	return slices.Compact(files), nil
}

// namedFiles returns the named files and the files in the named directories, as paths from the repository's root.
// A name that git does not know is an error.
func namedFiles(names []string) ([]string, error) {
	args := strings.Fields("--literal-pathspecs ls-files -z --full-name --error-unmatch " +
		"--cached --with-tree=HEAD --others --exclude-standard --")
	return gitNames(".", append(args, names...)...)
}

// cleanCommit returns the commit that is checked out, or "" if the tree has uncommitted changes or untracked files.
func cleanCommit(root string) (string, error) {
	if changes, err := gitLine(root, "status", "--porcelain", "--untracked-files=normal"); err != nil || changes != "" {
		return "", err
	}
	return gitLine(root, "rev-parse", "HEAD")
}

func hasCommit(root, name string) bool {
	_, err := gitLine(root, "rev-parse", "--verify", name)
	return err == nil
}

// gitNames runs a git command that has the flag -z, and returns the file names that it prints.
func gitNames(dir string, args ...string) ([]string, error) {
	out, err := gitLine(dir, args...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}

// gitLine runs git, and returns its output without the final newline.
func gitLine(dir string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git: %w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}
