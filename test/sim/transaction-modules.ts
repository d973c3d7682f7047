/** Preloads the modules that transactions import lazily, because loading one from the real disk during a run takes real time. */
import '../../client/group/transactional-run.ts'
import '../../client/queue/job-committer.ts'
import '../../client/transactions/runner.ts'
