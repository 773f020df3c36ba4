package chaos

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

func workerName(index int) string { return fmt.Sprintf("worker %d", index+1) }

func roundName(number int) string {
	if number == 0 {
		return "baseline"
	}
	return fmt.Sprintf("round %d", number)
}

func logPath(dir, name string) string {
	return filepath.Join(dir, strings.ReplaceAll(name, " ", "-")+".log")
}

func seconds(d time.Duration) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", d.Seconds()), ".0") + " s"
}

func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// some joins the first few items of a list and counts the rest.
func some(texts []string) string { return first(3, texts) }

func first(shown int, texts []string) string {
	if len(texts) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(texts[:shown], ", "), len(texts)-shown)
	}
	return strings.Join(texts, ", ")
}
