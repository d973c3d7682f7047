/** The workloads of the broadcast comparison. */
import { type BroadcastLibrary, broadcastClient } from './broadcast-client.ts'

export interface Load {
  readonly subscribers: number
  readonly perSecond: number
  /** The messages per round. */
  readonly count: number
  /** The messages that are published first, at twice the rate, and are not measured. */
  readonly warmUpCount: number
}

export interface Server {
  readonly library: BroadcastLibrary
  readonly port: number
}

export const LOADS: readonly Load[] = [
  { subscribers: 1, perSecond: 500, count: 500, warmUpCount: 3000 },
  { subscribers: 100, perSecond: 50, count: 75, warmUpCount: 1000 },
]

/** Starts a publisher process and a process with all subscribers. */
export async function openChannel({ library, port }: Server, { subscribers }: Load) {
  const channel = `broadcast-${subscribers}`
  const [publisher, receiver] = await Promise.all([broadcastClient(library, port), broadcastClient(library, port)])
  await publisher.call('openPublisher', channel)
  await receiver.call('subscribe', channel, subscribers)
  return {
    latenciesMs: [] as number[],
    run: async (count: number, perSecond: number): Promise<number[]> => {
      await publisher.call('publish', count, 1000 / perSecond)
      return receiver.call('takeLatencies', count * subscribers)
    },
    close: (): void => {
      publisher.close()
      receiver.close()
    },
  }
}
