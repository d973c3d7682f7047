import net from 'node:net'
import { once } from 'node:events'
import { expect, it } from 'vitest'
import { silentLog } from '../../../runtime/node.ts'
import { startTidemark } from '../../../testing/index.ts'
import { metricOf } from '../../faults/support.ts'

it('connections above the per-address limit are refused, counted, and logged once', async () => {
  const warnings: object[] = []
  const warn = (event: string, fields: object = {}): void => {
    if (event === 'connection.refused') warnings.push(fields)
  }
  await using node = await startTidemark({ config: { limits: { connectionsPerAddressMax: 3 } }, log: { ...silentLog, warn } })
  const sockets = Array.from({ length: 6 }, () => net.connect(node.port, '127.0.0.1').on('error', () => {}))
  await Promise.all(sockets.slice(3).map((socket) => once(socket, 'close')))
  expect(sockets.map(({ destroyed }) => destroyed)).toEqual([false, false, false, true, true, true])
  sockets[0]?.destroy()
  await expect.poll(() => metricOf(node.address, 'tidemark_node_connections_refused_by_address_total').catch(() => 0)).toBeGreaterThan(2)
  expect(warnings).toEqual([{ peer: expect.any(String), reason: expect.stringContaining('limits.connections_per_address') }])
  for (const socket of sockets) socket.destroy()
})
