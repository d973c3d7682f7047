/** A node process with a low file descriptor limit. */
import { join } from 'node:path'
import net from 'node:net'
import { expect, it } from 'vitest'
import { showFigures, usePlace, valuesIn } from './support.ts'

const FILES = 120

const place = usePlace()

it('E03 a node that runs out of file descriptors keeps its connections, and accepts new ones once descriptors are free', async (context) => {
  if (process.platform === 'win32') return context.skip('needs a shell with ulimit')
  const node = await place.node(join(await place.directory(), 'data'), ['--set', 'limits.open_files=16'])
  node.wrapper = ['sh', '-c', `ulimit -n ${FILES} && exec "$0" "$@"`]
  await node.start()
  const tm = await place.connect(node.address)
  await tm.admin.createTopic('t', { partitions: 1 })
  await tm.admin.createTopic('untouched', { partitions: 1 })
  await tm.producer().send('t', { value: 'before' })
  const sockets = Array.from({ length: 2 * FILES }, () => net.connect(node.port, '127.0.0.1').on('error', () => {}))
  place.after(() => sockets.forEach((socket) => socket.destroy()))
  await Promise.all(sockets.map((socket) => new Promise<unknown>((resolve) => socket.once('connect', resolve).once('error', resolve))))
  for (let i = 0; i < 20; i++) await tm.producer().send('t', { value: `during ${i}` })
  // This topic's file is not open yet. The node closes the other topic's file to free a descriptor, but a pending connection may take it
  // first.
  const sent = tm.producer({ deliveryTimeout: '10s' }).send('untouched', { value: 'x' })
  const kept = await sent.then(
    () => ['x'],
    (error: unknown) => {
      expect(error).toMatchObject({ code: 'DELIVERY_TIMED_OUT', cause: { code: 'BUSY' } })
      return []
    },
  )
  for (const socket of sockets) socket.destroy()
  await node.untilReady()
  await tm.producer().send('untouched', { value: 'after' })
  expect(await valuesIn(tm, 'untouched')).toEqual([...kept, 'after'])
  expect(await valuesIn(tm, 't')).toHaveLength(21)
  expect(node.isRunning).toBe(true)
  showFigures(context, `${FILES} descriptors, ${2 * FILES} connections`)
})
