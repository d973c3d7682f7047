/**
 * Feature flags and broadcast.
 *
 * Flags are state: a table keeps the latest value of each key in the memory of every server, including servers that start later.
 * Announcements are events: a consumer without a group receives each one that is published while it runs.
 */
import { connect, json, topic } from 'tidemark'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, address, named } = cluster

const Flags = topic(named('flags'), { key: 'string', value: json<{ on: boolean }>() })
const Announcements = topic(named('announcements'), { key: 'string', value: 'string' })
await tm.admin.createTopic(Flags, { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
await tm.admin.createTopic(Announcements, { partitions: 1, retention: '1m', durability: 'none' })

/** A web server with its own connection, which would normally be another process. */
async function startServer(name: string) {
  const client = await connect(address)
  const flags = await client.table(Flags) // Resolves when all existing flags are loaded.
  flags.on('change', ({ key, value }) => console.log(`${name}: ${key} is now ${value?.on ? 'on' : 'off'}`))

  const announced = Promise.withResolvers<void>()
  // Unlike 'latest', a start time also includes what is published while the consumer is still starting.
  const announcements = client.consumer(Announcements, { start: { at: Date.now() } })
  const listening = announcements.run(({ value }) => {
    console.log(`${name}: shows the banner "${value}"`)
    announced.resolve()
  })

  return {
    // `get` reads from memory, so it is cheap enough to call for every request.
    handleRequest: () => console.log(`${name}: serves the ${flags.get('new-checkout')?.on ? 'new' : 'old'} checkout`),
    nextChange: () => new Promise((resolve) => flags.on('change', resolve)),
    announced: announced.promise,
    async [Symbol.asyncDispose]() {
      await announcements.close()
      await listening
      await client.close()
    },
  }
}

await using flags = await tm.table(Flags)
await flags.set('new-checkout', { on: false })

await using first = await startServer('web-1')
first.handleRequest()

console.log('operator: turns new-checkout on')
await Promise.all([first.nextChange(), flags.set('new-checkout', { on: true })])
first.handleRequest()

console.log('operator: starts a second server')
await using second = await startServer('web-2')
second.handleRequest()

console.log('operator: broadcasts an announcement')
await tm.producer().send(Announcements, { value: 'Maintenance at 22:00' })
await Promise.all([first.announced, second.announced])
