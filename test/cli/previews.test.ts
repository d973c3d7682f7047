/** The prompts that show the server's preview. */
import { expect, it } from 'vitest'
import { useNode } from './node.ts'
import { runCli } from './support.ts'

const { env, createTopic, node } = useNode()

function onTerminal(args: readonly string[], answer: string) {
  return runCli(args, { env: { ...env(), NODE_OPTIONS: '--import=data:text/javascript,process.stdin.isTTY=true' }, input: `${answer}\n` })
}

it('shows the effect of a change of settings, a purge and a deletion before it asks', async () => {
  await createTopic('orders')
  const tm = await node().connect()
  await tm.producer().send('orders', [{ value: 'a' }, { value: 'b' }])
  for await (const job of tm.queue('orders', { group: 'workers' }).receive({ max: 1 })) {
    await job.retry({ after: '1h' })
    break
  }
  const declined = await onTerminal(['topic', 'alter', 'orders', '-c', 'retention.bytes=1'], 'n')
  expect(declined.stderr).toMatch(/2 records will be deleted[^]*queue workers has 2 unread[^]*nothing was changed/)
  expect((await tm.admin.describeTopic('orders')).configs).not.toHaveProperty(['retention.bytes'])
  const purged = await onTerminal(['queue', 'purge', 'orders', '-g', 'workers'], 'y')
  expect(purged.stderr).toMatch(/1 ready job and 1 job awaiting a retry[^]*2 jobs purged/)
  const deleted = await onTerminal(['topic', 'delete', 'orders'], 'y')
  expect(deleted.stderr).toMatch(/Deletes 2 records[^]*queue workers[^]*orders deleted/)
})

it('shows what a user and an exchange take with them before it asks', async () => {
  const { admin } = await node().connect()
  await admin.users.createToken('ann', 'nightly')
  expect((await onTerminal(['user', 'delete', 'ann'], 'y')).stderr).toMatch(/1 token and 0 ACLs[^]*ann deleted/)
  await admin.amqp.declare({ kind: 'exchange', name: 'events' })
  await admin.amqp.declare({ kind: 'binding', source: 'amq.topic', destination: 'events', destinationType: 'exchange' })
  expect((await onTerminal(['amqp', 'exchange', 'delete', 'events'], 'y')).stderr).toMatch(/binding from amq.topic[^]*events.* deleted/)
})
