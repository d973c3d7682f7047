/** Runs the tutorials of docs/start/ with real processes. */
import { describe, expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { Tutorial } from './tutorial.ts'

describe.skipIf(process.platform === 'win32')('the tutorials', () => {
  it('run a stream and a job queue on one node', async () => {
    const tutorial = await Tutorial.open('installation.md', 'first-stream.md', 'first-job-queue.md')
    await tutorial.start('dev')
    await tutorial.run('cluster health')

    await tutorial.run('topic create orders')
    tutorial.save('produce.ts')
    await tutorial.run('node produce.ts')
    tutorial.save('consumer.ts')
    const consumer = await tutorial.start('node consumer.ts')
    expect(await consumer.stop()).toMatchObject({ code: 0 })
    const restarted = await tutorial.start('node consumer.ts')
    expect(await restarted.stop()).toMatchObject({ code: 0, stdout: 'eve pays 7\n' })
    expect((await tutorial.run('consume orders')).match(/total/g)).toHaveLength(4)

    await tutorial.run('topic create emails')
    tutorial.save('queue.ts')
    tutorial.save('mailer.ts')
    const worker = await tutorial.start('node mailer.ts')
    tutorial.save('submit.ts')
    await tutorial.run('node submit.ts')
    await expect.poll(() => total(tutorial, 'emails', 'mailers', 'deadLettered')).toBe(1)
    expect(await tutorial.run('queue dead list')).toContain('invalid address')
    expect(await worker.stop()).toMatchObject({ code: 0 })
  })

  it('run a workflow across a restart of its worker', async () => {
    const tutorial = await Tutorial.open('installation.md', 'first-workflow.md')
    await tutorial.start('dev')
    await tutorial.run('cluster health')
    for (const name of ['orders.ts', 'shop.ts']) tutorial.save(name)
    const first = await tutorial.start('node shop.ts')
    tutorial.save('buy.ts')
    await tutorial.run('node buy.ts')
    await expect.poll(() => first.output()).toContain('charged 30\ncharged 900\n')
    expect(await tutorial.run('workflow list order')).toMatch(/\na1 +suspended/)
    expect(await first.stop()).toMatchObject({ code: 0 })
    const second = await tutorial.start('node shop.ts')
    await tutorial.run('workflow signal')
    await expect.poll(() => second.output()).toContain('refunded 900\n')
    expect(await tutorial.run('workflow history')).toContain('undo:charge')
    expect(await second.stop()).toMatchObject({ code: 0, stdout: 'shipped a1\nrefunded 900\n' })
  })

  it('complete every job on three nodes although one is killed', async () => {
    const tutorial = await Tutorial.open('first-cluster.md')
    const dev = await tutorial.start('dev --nodes 3')
    const firstProcess = /To simulate a failure.*: (\d+),/
    await expect.poll(() => dev.output()).toMatch(firstProcess)
    tutorial.replace('PID', String(firstProcess.exec(dev.output())?.[1]))
    tutorial.replace('sleep(1000)', 'sleep(50)')
    await tutorial.run('topic create pictures')
    await tutorial.run('seq 60')
    tutorial.save('worker.ts')
    const worker = await tutorial.start('node worker.ts')

    await tutorial.run('kill -9')
    await tutorial.run('seq 61 70')
    await expect.poll(() => new Set(worker.output().match(/picture \d+\n/g)).size).toBe(70)
    await expect.poll(() => total(tutorial, 'pictures', 'resizers', 'completed')).toBe(70)
    // Every partition has completed jobs, including the one that the killed node led.
    expect((await tutorial.run('queue stats')).match(/^\d(?: +\S+){5} +[1-9]/gm)).toHaveLength(3)
    expect(await worker.stop()).toMatchObject({ code: 0 })

    await tutorial.start('serve --node-id 1')
    await tutorial.run('cluster health')
    expect((await dev.stop()).stderr).toContain('node 1 exited')
  })
})

/** Sums one of a queue's totals over its partitions. */
async function total({ addresses }: Tutorial, topic: string, group: string, name: 'completed' | 'deadLettered'): Promise<number> {
  await using tm = await connect(addresses)
  const partitions = await tm.admin.queues.describe({ topic, group })
  return partitions.reduce((sum, partition) => sum + partition[name], 0)
}
