/** `tidemark amqp`. `rabbitmq-definitions.json` is an export of RabbitMQ 4.2.5. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Message } from 'amqplib'
import { afterAll, describe, expect, it } from 'vitest'
import { NO_CONTEXTS, runCli } from '../../cli/support.ts'
import { authority } from '../tls-support.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'
import { channelTo, readyIn, send } from './channel-support.ts'

const directory = mkdtempSync(join(tmpdir(), 'tidemark-amqp-'))
const ca = join(directory, 'ca.pem')
writeFileSync(ca, authority.cert)
afterAll(() => rmSync(directory, { recursive: true }))

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)
  const cli = (line: string, input = '') => {
    const { entry, user } = cluster()
    const env = { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: entry.address, ...(user && { TIDEMARK_TOKEN: user.token }) }
    return runCli([...line.split(' '), ...(user ? ['--tls-ca', ca] : [])], { env, input, cwd: import.meta.dirname })
  }

  it("imports RabbitMQ's definitions with their policies, and applications can declare them again", async () => {
    const command = 'amqp import rabbitmq-definitions.json'
    const dryRun = await cli(`${command} --dry-run`)
    expect(dryRun).toMatchObject({ code: 0, stdout: expect.stringContaining('+ queue orders in shop') })
    const omitted = ['user shop', 'permissions of shop', 'topic permissions', 'shovel relay', 'queue history', 'policy expiry']
    for (const text of omitted) expect(dryRun.stderr).toContain(`omitted: ${text}`)
    expect(await cli(`${command} --yes`)).toMatchObject({ code: 0, stdout: dryRun.stdout })
    const channel = await channelTo(cluster())
    for (const name of ['mail', 'failed']) await channel.assertQueue(name)
    await channel.assertQueue('failed', { arguments: { 'x-queue-type': 'quorum' } })
    await channel.assertExchange('documents', 'headers')
    await send(channel, 'mail', ['rejected'])
    channel.reject((await channel.get('mail')) as Message, false)
    await send(channel, '', ['unroutable'], { exchange: 'documents' })
    await expect.poll(() => readyIn(channel, 'failed')).toBe(2)
    await expect(channel.assertQueue('mail', { expires: 1000 })).rejects.toThrow('inequivalent')
    const { queues } = await cluster().tm.admin.amqp.list()
    expect(queues.find(({ name }) => name === 'mail')?.arguments).toMatchObject({ 'x-message-ttl': 60_000, 'x-max-length': 1000 })
    expect(await cli(command)).toMatchObject({ code: 0, stdout: '' })
    expect(await cli('diff -', (await cli(`${command} --convert`)).stdout)).toMatchObject({ code: 0 })
  })

  it('declares, lists and deletes', async () => {
    await cli('amqp queue declare jobs --vhost v --transient --argument x-max-length=5 --argument x-overflow=drop-head')
    await cli('amqp binding declare amq.topic jobs --vhost v --routing-key a.#')
    expect((await cli('amqp queue list --vhost v')).stdout).toMatch(/v +jobs .*x-max-length=5 x-overflow="drop-head"/)
    expect(JSON.parse((await cli('amqp binding list --vhost v -o json')).stdout)).toMatchObject([{ routingKey: 'a.#' }])
    expect(await cli('amqp queue delete jobs --vhost v --yes')).toMatchObject({ code: 0 })
    expect((await cluster().tm.admin.amqp.list({ vhost: 'v' })).queues).toEqual([])
  })
})
