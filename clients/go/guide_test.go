package punctual_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"punctual"
)

type Reminder struct {
	UserID int `json:"user_id"`
}

var SendReminder = punctual.NewTask[Reminder, struct{}]("send_reminder", punctual.Options{Queue: "email"})

func ExampleTask_Schedule() {
	ctx, client := context.Background(), punctual.NewFake().Client
	when := punctual.When{Cron: "0 8 * * MON", TimeZone: "Europe/Berlin"}
	result, err := SendReminder.Schedule(ctx, client, "user:7", when, Reminder{UserID: 7})
	fmt.Println(result.Outcome, err)
	rows := []punctual.ScheduleRow[Reminder]{{Key: "user:9", When: when, Args: Reminder{UserID: 9}}}
	counts, err := SendReminder.ScheduleMany(ctx, client, rows)
	fmt.Println(counts, err)
	existed, err := SendReminder.Unschedule(ctx, client, "user:7")
	fmt.Println(existed, err)
	// Output:
	// created <nil>
	// map[created:1] <nil>
	// true <nil>
}

func TestTheGuideShowsTheExample(t *testing.T) {
	guide, _ := os.ReadFile("../../docs/guides/user-schedules.md")
	source, _ := os.ReadFile("guide_test.go")
	_, rest, hasCode := strings.Cut(string(guide), "```go\n")
	code, _, _ := strings.Cut(rest, "```")
	for _, line := range strings.Split(code, "\n") {
		if !hasCode || !strings.Contains(string(source), line) {
			t.Errorf("the example lacks the guide's line %q", line)
		}
	}
}
