package transport

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// TestEveryMethodHasItsRoles repeats who may call what: a new method needs a row
// here, and a thought about who may call it. o is an observer, a an app, s a
// session; operators may call everything.
func TestEveryMethodHasItsRoles(t *testing.T) {
	want := map[string]string{
		"Registry": `DurabilityTier:oas OpenSession:oas CloseSession:oas SettleWrite:as
			RegisterProcess:a SetExternalRef:a GetProcess:oas ListProcesses:oa ListNonTerminal:oa CompleteProcess:a RecordFirstStarted:a
			RequestProcessAbandon:a SetProcessWait:a ClearProcessWait:a AppendEvent:as EventsAfter:oas CountEventsThrough:oas RecentEvents:oas
			WakeEventsAfter:oas AckWake:a GrantHandle:a RevokeHandle:a TransferHandleGrants:a ListHandleGrants:oas ListLiveHandleGrants:oas
			HasHandleGrant:oas HandleGrantsForProcess:oa DeleteSessionProcessState:a ClaimProcessLease:a ReclaimProcessLease:a
			RenewProcessLease:a GetProcessLease:oa CompleteProcessLease:a CheckFence:oa ClaimNext:a ReleaseForRetry:a Park:a UpdateProcess:a WorkCounts:oa Batch:a FinishProcesses:a AppendEvents:a
			SearchProcesses:oa Activity:oa ListWorkers:oa ReportWorker:a
			PruneTerminalProcesses: PruneProcesses: SetRetention: RemoveRetention: ListRetention:oa
			RegisterArchive: DropArchive: GetArchive:oa ReadBacklog: AdvanceArchive:
			DeclareSchedule:a SetSchedule: RemoveSchedule: PauseSchedule: ResumeSchedule: RunSchedule:a ListSchedules:oa
			SetLimit: RemoveLimit: PauseLimit: ResumeLimit: ListLimits:oa ListLimitKeys:oa
			ContinueProcess:a PreviewContinue:oa EarlierEvents:oas StartBulk: SetBulkState: RemoveBulk: PreviewBulk:oa GetBulk:oa ListBulks:oa ListBulkRefusals:oa`,
		"Jobs": `SubmitJobs:a GetJob:oas AwaitJob:oas SignalJob:as AnswerJob:as CancelJob:as
			PollJobs:a ReadJournal:a HeartbeatJobs:a AdvanceJobs:a FinishJobs:a ScheduleJobs:a
			WriteStreams:a ReadStream:oas CreateStreamToken:a BeginUpload:a`,
		"Values":  `UploadValue:a ReadValue:oas`,
		"Watches": `WatchEvents:oas WatchChanges:oa`,
		"Admin": `ClusterStatus:oa TransferLeadership: FormCluster: AddMember: RemoveMember: TakeSnapshot: VerifyState: MendClock: AcceptLoss: SetLogLevel: Diagnose: SaveBackup:
			CreateToken:a RevokeToken: ListTokens:`,
	}
	for _, file := range []protoreflect.FileDescriptor{pb.File_holdfast_v1_registry_proto, pb.File_holdfast_v1_watch_proto, pb.File_holdfast_v1_admin_proto, pb.File_holdfast_v1_jobs_proto, pb.File_holdfast_v1_values_proto} {
		service := file.Services().Get(0)
		var got []string
		for i := range service.Methods().Len() {
			name := service.Methods().Get(i).Name()
			method := fmt.Sprintf("/%s/%s", service.FullName(), name)
			roles := ""
			for letter, role := range map[string]registry.Role{"o": registry.RoleObserver, "a": registry.RoleApp, "s": registry.RoleSession} {
				if mayCall(&registry.Caller{Role: role}, method) {
					roles += letter
				}
			}
			if !mayCall(&registry.Caller{Role: registry.RoleOperator}, method) || mayCall(&registry.Caller{}, method) {
				t.Errorf("%s: an operator may call everything, and who has no role nothing", name)
			}
			sorted := ""
			for _, letter := range "oas" {
				if strings.ContainsRune(roles, letter) {
					sorted += string(letter)
				}
			}
			got = append(got, string(name)+":"+sorted)
		}
		rows := strings.Fields(want[string(service.Name())])
		for _, row := range got {
			if !strings.Contains(" "+strings.Join(rows, " ")+" ", " "+row+" ") {
				t.Errorf("%s %s is not in the table", service.Name(), row)
			}
		}
		if len(rows) != len(got) {
			t.Errorf("%s has %d methods, the table %d", service.Name(), len(got), len(rows))
		}
	}
}
