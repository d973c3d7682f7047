/** The setting `disconnect_timeout`: an application that is restarted without a graceful shutdown resumes its work at once. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'

const APPLICATION = `
  import { connect } from './client/index.ts'
  const tm = await connect(...JSON.parse(process.argv[1]))
  const hold = (name) => () => new Promise(() => console.log(name))
  void tm.consumer('orders', { group: 'billing', start: 'earliest', sessionTimeout: '5m' }).run(hold('record'))
  void tm.queue('orders', { group: 'mailer' }).work(hold('job'), { lease: '10m' })`

/** Starts a process whose consumer and worker never finish their first record. */
async function startApplication(deployment: Deployment) {
  const target = JSON.stringify([deployment.entry.address, deployment.security])
  const child = spawn(process.execPath, ['--input-type=module', '-e', APPLICATION, target], {
    cwd: join(import.meta.dirname, '../../..'),
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  let output = ''
  child.stdout.on('data', (chunk) => (output += chunk))
  await expect.poll(() => output.trim().split('\n').sort()).toEqual(['job', 'record'])
  return child
}

async function startWithRecord(deployment: Deployment) {
  await deployment.createTopic('orders', { partitions: 1 })
  await deployment.tm.producer().send('orders', { value: 'a' })
  return startApplication(deployment)
}

it.for(TOPOLOGIES)('a restarted application gets its partitions and jobs before their timeouts, on $name', async ({ deploy }) => {
  const deployment = await deploy({ settings: { disconnectTimeoutMs: 100 } })
  const first = await startWithRecord(deployment)
  first.kill('SIGTERM')
  await startApplication(deployment)
})

it.for([
  {
    name: 'a paused application, even after the node has closed its connections',
    signal: 'SIGSTOP',
    settings: { disconnectTimeoutMs: 100 },
  },
  { name: 'an application that has exited, by default', signal: 'SIGKILL', settings: {} },
] as const)('keeps the session and the leases of $name', async ({ signal, settings }) => {
  const deployment = await OPEN_NODE.deploy({ settings, limits: { keepaliveIntervalMs: 500, keepaliveTimeoutMs: 1500 } })
  const application = await startWithRecord(deployment)
  application.kill(signal)
  await sleep(signal === 'SIGSTOP' ? 5000 : 2000)
  expect((await deployment.admin.admin.groups.describe('billing')).members).toHaveLength(1)
  expect(await deployment.admin.admin.queues.describe({ group: 'mailer' })).toMatchObject([{ leased: 1 }])
})
