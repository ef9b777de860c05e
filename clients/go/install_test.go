//go:build extended

package punctual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func shell(t *testing.T, directory, script string, environment ...string) string {
	t.Helper()
	command := exec.Command("bash", "-euc", script)
	command.Dir, command.Env = directory, append(os.Environ(), environment...)
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, output)
	}
	return string(output)
}

func TestTheREADMEWorksOutsideTheCheckout(t *testing.T) {
	readme, root := string(must(os.ReadFile("README.md"))), must(filepath.Abs("../.."))
	block := func(language string) string {
		return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(readme)[1]
	}
	// A repository with a complete history, even if the checkout is shallow or is not a repository.
	origin := t.TempDir()
	shell(t, origin, `mkdir clients; cp -R "$ROOT/clients/go" clients; git init -q; git add .
		git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm test`, "ROOT="+root)
	_, commands, _ := strings.Cut(block("sh"), "\n")
	for name, install := range map[string]string{
		"folder": strings.ReplaceAll(commands, "./third_party/punctual", `"$ROOT"`),
		"git":    block("sh") + "go mod vendor; rm -rf third_party",
	} {
		t.Run(name, func(t *testing.T) {
			app := t.TempDir()
			equal(t, os.WriteFile(filepath.Join(app, "main.go"), []byte(block("go")), 0o600), nil)
			output := shell(t, app, "go mod init example.com/app\n"+install+"\ngo run .",
				"ROOT="+root, "REPOSITORY=file://"+origin, "PUNCTUAL_SERVER="+nodeURL, "GOPROXY=off")
			contains(t, output, "sent to ann@example.com")
		})
	}
}
