/** AMQP transactions, for which amqplib has no API. */
import type { Channel } from 'amqplib'

/** amqplib's ids of the methods. The id of a reply is one higher. */
const METHODS = { select: 0x5a000a, commit: 0x5a0014, rollback: 0x5a001e }

export function tx(channel: Channel, method: keyof typeof METHODS): Promise<void> {
  return Reflect.get(channel, 'rpc').call(channel, METHODS[method], {}, METHODS[method] + 1)
}
