# The stages of .ci/run. The function stage-NAME in .ci/stages/ has a stage's commands, and gets what
# follows a dot in the name as its argument.
#
# Each stage belongs to one run, and full includes the gate.
#   gate       must pass for every change, within 20 minutes from empty caches
#   full       has the tests that find most faults, and takes at most 45 minutes with warm caches
#   release    builds and installs what a release ships
#   nightly.*  are long or rarely find anything; the nightly workflow runs each in a job of its own
#
# The phases follow each other in this order. Within a phase, the long stages are listed first.
#   static  needs no cluster, so that a mistake shows within minutes
#   shared  runs beside other stages
#   idle    uses no real clock, and gets the CPU time that the last two phases leave
#   paired  runs beside one other stage, and needs about half a core
#   alone   depends on timing, or keeps all cores busy
# A setup stage runs when another stage needs it.

include .ci/rules.mk

#             PHASE   RUN                 NEEDS                          NAMES
$(call stage, setup,  ,                   ,                              modules interpreters postgres chromium prometheus helm oauth2-proxy kubelogin)
$(call stage, setup,  ,                   modules,                       binary)
$(call stage, setup,  ,                   binary,                        jepsen)
$(call stage, setup,  ,                   prometheus,                    servers)
$(call stage, setup,  ,                   interpreters,                  copy console-npm)
$(call stage, setup,  ,                   interpreters modules,          buf)
$(call stage, setup,  ,                   copy,                          uv npm)
$(call stage, setup,  ,                   uv,                            venv)
$(call stage, setup,  ,                   copy binary,                   artifacts)

sdks := binary postgres venv npm
optional := postgres chromium servers console-npm oauth2-proxy kubelogin buf helm

$(call stage, static, gate,               binary,                        go-vet)
$(call stage, static, gate,               binary buf prometheus,         generated)
$(call stage, static, gate,               binary buf,                    protos)
$(call stage, static, gate,               binary npm,                    api)
$(call stage, static, gate,               venv,                          python-lint)
$(call stage, static, gate,               npm,                           typescript-lint)
$(call stage, static, gate,               ,                              gofmt actionlint shellcheck)
$(call stage, static, full,               binary,                        staticcheck workflowvet go-vet-rest)
$(call stage, static, full,               interpreters servers helm,     manifests)
$(call stage, static, full,               copy,                          site)
$(call stage, static, release,            modules,                       go-vet-platforms)

$(call stage, shared, gate,               binary postgres npm,           typescript.core)
$(call stage, shared, gate,               binary postgres venv,          python.1 python.2)
$(call stage, shared, gate,               binary postgres,               stored-data)
$(call stage, shared, gate,               binary,                        go-sql go-roles)
$(call stage, shared, full,               $(sdks),                       previous-guides guides)
$(call stage, shared, full,               binary postgres venv,          python.workflows python.agents python.replay python.sql openapi)
$(call stage, shared, full,               binary postgres npm,           typescript.workflows)
$(call stage, shared, release,            binary,                        debian-package)
$(call stage, shared, release,            artifacts uv npm,              python-install typescript-install typescript-tutorial)
$(call stage, shared, nightly.sdks,       $(sdks) chromium,              python-simulation typescript-simulation chat runtimes)

$(call stage, idle,   nightly.go,         binary buf helm servers,       go-clockless)
$(call stage, idle,   nightly.race,       binary,                        race-fsm)
$(call stage, idle,   nightly.faults,     jepsen,                        simulation)
$(call stage, idle,   nightly.simulation, jepsen,                        simulation-campaign)
$(call stage, idle,   nightly.consensus,  jepsen,                        consensus-campaign)

$(call stage, paired, full,               jepsen,                        faults.upgrade faults.votes)
$(call stage, paired, nightly.faults,     jepsen,                        faults.rollback faults.intruder faults.five-nodes faults.distance)

$(call stage, alone,  gate,               $(sdks),                       scenarios)
$(call stage, alone,  gate,               jepsen,                        faults.short)
$(call stage, alone,  full,               $(sdks),                       rolling-upgrade)
$(call stage, alone,  full,               jepsen,                        faults.jobs faults.locks faults.moved-nodes)
$(call stage, alone,  full,               binary,                        race-short)
$(call stage, alone,  full,               binary $(optional),            go-slow)
$(call stage, alone,  release,            binary,                        arm64 windows)
$(call stage, alone,  nightly.sdks,       $(sdks) jepsen,                scenarios-long sdk-faults)
$(call stage, alone,  nightly.faults,     jepsen,                        faults.conversations faults.failure-handlers faults.full-state faults.large-state faults.deposed-leader mutants)
$(call stage, alone,  nightly.faults,     $(sdks) jepsen,                soak-leak)
$(call stage, alone,  nightly.go,         binary $(optional),            go-long)
$(call stage, alone,  nightly.race,       binary $(optional),            race race-cli race-new-addresses)
$(call stage, alone,  nightly.systemd,    jepsen,                        systemd)
$(call stage, alone,  gate,               binary,                        go-test)
