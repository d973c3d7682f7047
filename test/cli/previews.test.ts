/** The prompts that show the server's preview. */
import { expect, it } from 'vitest'
import { useNode } from './node.ts'
import { finished, runCli, startCli, untilPrinted } from './support.ts'

const { env, createTopic, node } = useNode()

const terminalEnv = () => ({ ...env(), NODE_OPTIONS: '--import=data:text/javascript,process.stdin.isTTY=true' })

function onTerminal(args: readonly string[], answer: string) {
  return runCli(args, { env: terminalEnv(), input: `${answer}\n` })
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

/** Runs a command on a terminal, and confirms it after `meanwhile`. */
async function confirmAfter(args: readonly string[], meanwhile: () => Promise<unknown>) {
  const child = startCli(args, { env: terminalEnv() })
  const result = finished(child)
  await untilPrinted(child, /y\/N/)
  await meanwhile()
  child.stdin?.end('y\n')
  return result
}

it('keeps the jobs that arrive while a reset awaits its confirmation', async () => {
  await createTopic('mails')
  const tm = await node().connect()
  const queue = tm.queue('mails', { group: 'workers' })
  await queue.add('before')
  expect(await confirmAfter(['queue', 'reset', 'mails', '-g', 'workers', '--to', 'latest'], () => queue.add('meanwhile'))).toMatchObject({
    code: 0,
  })
  const partitions = await tm.admin.queues.describe({ topic: 'mails', group: 'workers' })
  expect(partitions).toMatchObject([{ ready: 1 }])
})

it('keeps the ACLs that are added while their removal awaits its confirmation', async () => {
  const { rules } = (await node().connect()).admin
  await rules.add([{ user: 'bob', operation: 'read', topic: 'orders.*' }])
  const added = { user: 'bob', operation: 'read', topic: 'orders.*', host: '10.0.0.1' } as const
  const { stderr } = await confirmAfter(['acl', 'revoke', 'bob'], () => rules.add([added]))
  expect(await rules.list({ user: 'bob' })).toMatchObject([added])
  expect(stderr).toMatch(/orders\.\*[^]*Remove 1 allow rule of bob/)
})
