/** Counts clicks per page and minute. Its counts, its results and its offsets are committed together, so a crash repeats and loses none. */
import { connect, json, topic } from 'tidemark'
import { tumbling, type Window } from 'tidemark/streams'

export interface Settings {
  readonly address: string
  readonly clicks: string
  readonly counts: string
  readonly group: string
  readonly directory: string
  /** Crash while this click is counted. */
  readonly crashAt: number | undefined
}
const { address, clicks, counts, group, directory, crashAt } = JSON.parse(process.argv[2] ?? '') as Settings

await using tm = await connect(address)
process.once('SIGTERM', () => void tm.close())

// The short times make the example quick. The session timeout is how long the next processor waits for the partitions of a crashed one.
const options = { group, directory, grace: 0, idle: '1s', sessionTimeout: '1s' }
await tm.processor(topic(clicks, { key: 'string', value: 'string' }), options).run(
  tumbling('1m', {
    initial: () => 0,
    add(count, { offset }) {
      if (Number(offset) === crashAt) process.kill(process.pid, 'SIGKILL')
      return count + 1
    },
    to: topic(counts, { key: 'string', value: json<Window<number>>() }),
  }),
)
