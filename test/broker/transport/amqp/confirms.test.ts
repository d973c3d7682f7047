import { expect, it } from 'vitest'
import { Confirms } from '../../../../broker/transport/amqp/confirms.ts'
import type { Method } from '../../../../broker/transport/amqp/methods.ts'

it('combines confirmations without covering a pending or failed publish', () => {
  const sent: Method[] = []
  const confirms = new Confirms((method) => sent.push(method))
  const callbacks = Array.from({ length: 6 }, () => confirms.next())
  for (const number of [6, 3, 1, 2, 5]) callbacks[number - 1]?.(number !== 2)
  confirms.flush()
  expect(sent).toMatchObject([
    { is: 'basic.nack', tag: 2n, multiple: false },
    { is: 'basic.ack', tag: 3n, multiple: true },
    { is: 'basic.ack', tag: 5n, multiple: false },
    { is: 'basic.ack', tag: 6n, multiple: false },
  ])
})
