/** Encodes a gRPC call as a fuzz input: a method selector and a message. */
import type { MethodDefinition } from '@grpc/grpc-js'
import { AccessService } from '../../protocol/gen/tidemark/v1/access.ts'
import { AmqpService } from '../../protocol/gen/tidemark/v1/amqp.ts'
import { ArchiveService } from '../../protocol/gen/tidemark/v1/archive.ts'
import { ArchiveReportsService } from '../../protocol/gen/tidemark/v1/archive_reports.ts'
import { BacklogsService } from '../../protocol/gen/tidemark/v1/backlogs.ts'
import { ClusterService } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import { DeadLettersService } from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import { RedriveService } from '../../protocol/gen/tidemark/v1/redrive.ts'
import { GroupsService } from '../../protocol/gen/tidemark/v1/groups.ts'
import { JobsService } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { QuotasService } from '../../protocol/gen/tidemark/v1/quotas.ts'
import { QueueCoordinatorService } from '../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import { QueuesService } from '../../protocol/gen/tidemark/v1/queues.ts'
import { QuorumService } from '../../protocol/gen/tidemark/v1/quorum.ts'
import { PreviewsService } from '../../protocol/gen/tidemark/v1/previews.ts'
import { PushService } from '../../protocol/gen/tidemark/v1/push.ts'
import { RouteCoordinatorService } from '../../protocol/gen/tidemark/v1/route_coordinator.ts'
import { RoutesService } from '../../protocol/gen/tidemark/v1/routes.ts'
import { SchedulesService } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { SchemasService } from '../../protocol/gen/tidemark/v1/schemas.ts'
import { TransactionAdminService } from '../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { TransactionCoordinatorService } from '../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import { TransactionsService } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { WorkflowCoordinatorService } from '../../protocol/gen/tidemark/v1/workflow_coordinator.ts'
import { JobOutputService, WorkflowsService } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { logService } from '../../protocol/grpc/log-codec.ts'
import { replicaService } from '../../protocol/grpc/replica-codec.ts'
import type { Chance } from '../support/random.ts'
import { contract, fieldsOf, noteFields, sampleMessage, sampleMessages, type Vocabulary } from './messages.ts'
import { must } from './target.ts'
import { MirrorNodesService } from '../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import { ExchangeNodesService } from '../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import { GroupNodesService } from '../../protocol/gen/tidemark/v1/group_nodes.ts'
import { MirrorsService } from '../../protocol/gen/tidemark/v1/mirrors.ts'

/** Every method of the gRPC API. */
export const ALL_CALLS = [...contract]
  .flatMap((one) => (one.kind === 'service' ? one.methods : []))
  .filter(({ parent }) => parent.typeName.startsWith('tidemark.v1.'))

/**
 * The methods for which the fuzzer sends malformed responses to a client. The `Archive`, `Schedules` and `Push` services are not covered yet. Methods
 * between nodes are excluded, because they use the same generated decoders and nodes trust each other. Password methods are excluded
 * because hashing takes real CPU time, which virtual time does not model; `test/client/auth/session.test.ts` tests invalid responses to
 * them.
 */
export const CLIENT_CALLS = ALL_CALLS.filter(
  ({ name, parent }) =>
    /\.(Access|Cluster|DeadLetters|Log|Groups|Queues|Quotas)$/.test(parent.typeName) && !['Authenticate', 'AlterPasswords'].includes(name),
)

export type Call = (typeof ALL_CALLS)[number]

export type Codec = Pick<
  MethodDefinition<unknown, unknown>,
  'path' | 'requestSerialize' | 'requestDeserialize' | 'responseSerialize' | 'responseDeserialize'
>

const CODECS = new Map(
  [
    logService,
    ClusterService,
    GroupsService,
    QueuesService,
    JobsService,
    DeadLettersService,
    RedriveService,
    PreviewsService,
    PushService,
    RoutesService,
    BacklogsService,
    RouteCoordinatorService,
    SchedulesService,
    SchemasService,
    ArchiveService,
    ArchiveReportsService,
    AmqpService,
    MirrorsService,
    MirrorNodesService,
    ExchangeNodesService,
    GroupNodesService,
    QuotasService,
    AccessService,
    replicaService,
    ControllerService,
    QuorumService,
    QueueCoordinatorService,
    TransactionsService,
    TransactionAdminService,
    TransactionCoordinatorService,
    WorkflowsService,
    WorkflowCoordinatorService,
    JobOutputService,
  ]
    .flatMap((service): Codec[] => Object.values(service))
    .map((codec) => [codec.path, codec]),
)

/** Returns the codec that nodes and clients use for a method's messages. */
export function codecOf({ parent, name }: Call): Codec {
  const codec = CODECS.get(`/${parent.typeName}/${name}`)
  must(codec !== undefined, `${name} has a codec`)
  return codec
}

/** The number of methods that one selector byte can address. */
const METHODS_MAX = 256

/** Splits a fuzz input: the first byte selects the method, and the rest is the message. */
export function callOf(input: Buffer, calls: readonly Call[]): { readonly method: Call; readonly message: Buffer } {
  return { method: calls[(input[0] ?? 0) % calls.length] as Call, message: input.subarray(1) }
}

type Side = 'input' | 'output'

export function samples(calls: readonly Call[], side: Side, seed: number, each: number, vocabulary?: Vocabulary): Buffer[] {
  must(calls.length <= METHODS_MAX, 'a byte tells the calls apart')
  return calls.flatMap((method, at) =>
    sampleMessages(method[side].typeName, seed, each, vocabulary).map((message) => Buffer.concat([Buffer.from([at]), message])),
  )
}

/** Generates a fuzz input with a valid request or response of a random method. */
export function sample(calls: readonly Call[], side: Side, chance: Chance, vocabulary?: Vocabulary): Buffer {
  const at = Math.floor(chance() * calls.length)
  return Buffer.concat([Buffer.from([at]), sampleMessage((calls[at] as Call)[side], chance, vocabulary)])
}

/** Measures field coverage: which fields of the methods' messages were given a value. */
export class FieldCount {
  readonly #calls: readonly Call[]
  readonly #side: Side
  readonly #seen = new Set<string>()

  constructor(calls: readonly Call[], side: Side) {
    this.#calls = calls
    this.#side = side
  }

  note(method: Call, message: Buffer): void {
    try {
      noteFields(method[this.#side], message, this.#seen)
    } catch {
      // Ignore a malformed message. The fields before the error have already been counted.
    }
  }

  figures(): Record<string, string | number> {
    const all = new Set<string>()
    for (const method of this.#calls) fieldsOf(method[this.#side], all)
    const missing = [...all].filter((field) => !this.#seen.has(field))
    const share = ((100 * (all.size - missing.length)) / all.size).toFixed(1)
    return {
      calls: this.#calls.length,
      fields: all.size,
      'fields reached': `${share} %`,
      ...(missing.length > 0 && { missing: missing.join(' ') }),
    }
  }
}
