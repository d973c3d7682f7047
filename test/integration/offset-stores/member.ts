/**
 * A group member process for `failures.test.ts`. It applies each record to the database. At its third record, it sends itself the signal
 * of its fault, and prints the result of that transaction if it survives.
 */
import { connect, type ConnectOptions } from '../../../client/index.ts'
import { openDatabase } from './databases.ts'

export interface MemberOptions {
  readonly addresses: readonly string[]
  readonly security: Pick<ConnectOptions, 'tls' | 'auth'>
  readonly group: string
  readonly database: string
  readonly fault: { readonly signal: 'SIGKILL' | 'SIGSTOP'; readonly at: 'before' | 'inside' | 'after' }
}

const { addresses, security, group, database: location, fault } = JSON.parse(process.argv[2] ?? '') as MemberOptions
process.stdin.on('end', () => process.exit(1)).resume()
const database = openDatabase(location, { idleTimeout: '1s' })
const tm = await connect(addresses, security)
const member = tm.consumer('events', {
  group,
  start: 'earliest',
  delivery: 'effectively-once',
  offsets: database.offsets,
  sessionTimeout: '1s',
})
let count = 0
await member.run(async (message) => {
  const isFaulty = ++count === 3
  const reach = (point: typeof fault.at): void => {
    if (!isFaulty || point !== fault.at) return
    console.log('fault')
    process.kill(process.pid, fault.signal)
  }
  reach('before')
  const isApplied = await database.apply(message, () => reach('inside'))
  reach('after')
  if (isFaulty) console.log(`applied ${isApplied}`)
})
