/** All fuzz targets, in the order in which the result table lists them. */
import type { Target } from './target.ts'
import { amqpTargets } from './targets/amqp.ts'
import { archiveTargets } from './targets/archive.ts'
import { batchTargets, compressionTargets } from './targets/batches.ts'
import { connectionTargets } from './targets/connection.ts'
import { controllerTargets } from './targets/controllers.ts'
import { fileTargets } from './targets/files.ts'
import { kafkaTargets } from './targets/kafka.ts'
import { stateTargets } from './targets/metadata.ts'
import { messageTargets } from './targets/messages.ts'
import { mirrorTargets } from './targets/mirrors.ts'
import { queueTargets } from './targets/queues.ts'
import { quorumTargets } from './targets/quorum.ts'
import { recoveryTargets } from './targets/recovery.ts'
import { reflectionTargets } from './targets/reflection.ts'
import { replicaTargets } from './targets/replicas.ts'
import { requestTargets } from './targets/requests.ts'
import { responseTargets } from './targets/responses.ts'
import { scheduleTargets } from './targets/schedules.ts'
import { signatureTargets } from './targets/signatures.ts'
import { smallTextTargets } from './targets/small-texts.ts'
import { sqsTargets } from './targets/sqs.ts'
import { stompTargets } from './targets/stomp.ts'
import { textTargets } from './targets/texts.ts'

export const targets: readonly Target[] = [
  ...batchTargets,
  ...compressionTargets,
  ...fileTargets,
  ...recoveryTargets,
  ...stateTargets,
  ...queueTargets,
  ...scheduleTargets,
  ...archiveTargets,
  ...messageTargets,
  ...textTargets,
  ...smallTextTargets,
  ...signatureTargets,
  ...sqsTargets,
  ...amqpTargets,
  ...stompTargets,
  ...replicaTargets,
  ...controllerTargets,
  ...quorumTargets,
  ...requestTargets,
  ...responseTargets,
  ...reflectionTargets,
  ...kafkaTargets,
  ...mirrorTargets,
  ...connectionTargets,
]
