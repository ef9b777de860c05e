package punctual

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"punctual/api"
)

func TestAJWTFileGivesATokenThatIsRenewedAndReplacedAfterARevocation(t *testing.T) {
	file := filepath.Join(t.TempDir(), "jwt")
	t.Setenv("PUNCTUAL_JWT_FILE", file)
	var exchanges atomic.Int64
	keys := make(chan string, 10)
	client := connect(transport(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/v1/sso:exchange" {
			if keys <- r.Header.Get("Idempotency-Key"); len(keys) == 1 && r.Header.Get("X-Write-Epoch") != "" {
				return respond(503, `{"code":"outcome_unknown"}`, nil)
			}
			jwt := strings.Split(bodyOf(r), `"`)[3]
			times := `{"created_at":"2030-01-01T00:00:00Z","expires_at":"2030-01-01T01:00:00Z"}`
			return respond(201, fmt.Sprintf(`{"secret":"%s-%d","token":%s}`, jwt, exchanges.Add(1), times), nil)
		}
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		if r.URL.Query().Get("revoked") != "" && strings.HasPrefix(token, r.URL.Query().Get("revoked")) {
			return respond(401, `{"code":"unauthenticated"}`, nil)
		}
		return respond(200, fmt.Sprintf(`{"token":%q}`, token), nil)
	}))
	used := func(revoked string) string {
		var response struct{ Token string }
		request := api.Request{Method: http.MethodGet, Path: "/v1/whoami", Query: map[string][]string{"revoked": {revoked}}}
		if err := client.Call(ctx, request, &response); err != nil {
			return err.Error()
		}
		return response.Token
	}
	contains(t, used(""), "cannot read PUNCTUAL_JWT_FILE")
	equal(t, os.WriteFile(file, []byte("\ufefffirst\r\n"), 0o600), nil)
	equal(t, []string{used(""), used("")}, "[first-1 first-1]")

	equal(t, os.WriteFile(file, []byte("second"), 0o600), nil)
	equal(t, client.login.expiresAt.Sub(client.login.renewAt), 30*time.Minute)
	client.login.renewAt = time.Time{}
	equal(t, used(""), "first-1")
	until(t, func() bool { return used("") == "second-2" })

	equal(t, used("second-2"), "second-3")
	contains(t, used("second"), "unauthenticated")
	equal(t, exchanges.Load(), 4)
	lost := <-keys
	equal(t, []bool{<-keys == lost, <-keys == lost}, "[true false]")
}
