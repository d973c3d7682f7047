import { expect, it } from 'vitest'
import { quietLog } from '../../../broker/limits/quiet-log.ts'
import { silentLog } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

it('logs a repeated event once a minute, followed by its count', async () => {
  const time = new VirtualTime()
  const lines: unknown[] = []
  const log = quietLog({ ...silentLog, info: (event, fields) => void lines.push([event, fields]) }, time)
  for (let peer = 1; peer <= 1000; peer++) log.info('connection.silent', { peer })
  for (const bytes of [5, 6]) log.info('ended', { reason: `a request claims ${bytes} bytes` })
  log.info('ended', { reason: 'an array is null' })
  expect(lines).toEqual([
    ['connection.silent', { peer: 1 }],
    ['ended', { reason: 'a request claims 5 bytes' }],
    ['ended', { reason: 'an array is null' }],
  ])
  await time.advance(60_000)
  log.info('connection.silent', { peer: 1001 })
  expect(lines.at(-1)).toEqual(['connection.silent', { peer: 1001, leftOutCount: 999 }])
})
