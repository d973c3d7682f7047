/** Workers that use the gRPC API directly, with one stream each and no client library. */
import type * as grpc from '@grpc/grpc-js'
import { JobOutcome, QueuesService, type Settlement, WorkRequest, type WorkResponse } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { dial, type GrpcTarget } from '../grpc-support.ts'

export interface PartialWorkRequest extends Partial<Omit<WorkRequest, 'settlements'>> {
  readonly settlements?: Partial<Settlement>[]
}

export class StreamWorker {
  readonly name: string
  readonly #client: grpc.Client
  readonly #stream: grpc.ClientDuplexStream<WorkRequest, WorkResponse>
  readonly #waiting = new Map<number, PromiseWithResolvers<WorkResponse>>()
  #lastId = 0

  constructor(target: GrpcTarget, name: string) {
    this.name = name
    const { client, metadata } = dial(target)
    this.#client = client
    const { path, requestSerialize, responseDeserialize } = QueuesService.workStream
    this.#stream = this.#client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, metadata)
    this.#stream.on('data', (response: WorkResponse) => {
      this.#waiting.get(response.correlationId)?.resolve(response)
      this.#waiting.delete(response.correlationId)
    })
    this.#stream.on('error', (error) => {
      for (const { reject } of this.#waiting.values()) reject(error)
      this.#waiting.clear()
    })
  }

  ask(request: PartialWorkRequest): Promise<WorkResponse> {
    const correlationId = ++this.#lastId
    const answer = Promise.withResolvers<WorkResponse>()
    this.#waiting.set(correlationId, answer)
    this.#stream.write(fromPartial(WorkRequest, { worker: this.name, ...request, correlationId }))
    return answer.promise
  }

  /** Disconnects without settling jobs, like a killed process. */
  close(): void {
    this.#stream.cancel()
    this.#client.close()
  }
}

export function done({ jobs }: WorkResponse): Partial<Settlement>[] {
  return jobs.map(({ offset, attempt }) => ({ offset, attempt, outcome: JobOutcome.DONE }))
}
