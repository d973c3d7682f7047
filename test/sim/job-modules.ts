/** Preloads the modules that jobs import lazily, because loading one from the real disk during a run takes real time. */
import './transaction-modules.ts'
