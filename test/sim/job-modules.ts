/** Preloads the modules that jobs and workflows import lazily, because loading one from the real disk during a run takes real time. */
import '../../client/workflow/worker.ts'
import './transaction-modules.ts'
