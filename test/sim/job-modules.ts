/** Preloads the modules that jobs import lazily, because loading one from the real disk during a run takes real time. */
import '../../broker/archive/archive.ts'
import '../../broker/backlogs/backlogs.ts'
import '../../broker/schedules/schedules.ts'
import '../../broker/transport/grpc/jobs-service.ts'
import '../../broker/transport/grpc/schedules-service.ts'
import '../../protocol/gen/tidemark/v1/jobs.ts'
import '../../protocol/gen/tidemark/v1/schedules.ts'
import './transaction-modules.ts'
