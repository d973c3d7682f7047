/** The fuzz target for the parsers of STOMP. */
import { isDeepStrictEqual } from 'node:util'
import { ExchangeError } from '../../../broker/exchanges/operations/exchange-error.ts'
import { parseDestination, subscriptionQueue } from '../../../broker/transport/stomp/destinations.ts'
import { encodeFrame, type Frame, FrameDecoder } from '../../../broker/transport/stomp/frames.ts'
import { negotiate } from '../../../broker/transport/stomp/handshake.ts'
import { headersOf, propertiesOf } from '../../../broker/transport/stomp/properties.ts'
import { must, type Target } from '../target.ts'

const SEEDS = [
  'CONNECT\r\naccept-version:1.1,1.2\r\nheart-beat:10,0\r\nhost:a\\b\r\n\r\n\0\r\n',
  'SEND\ndestination:/exchange/a%2Fb/é\na\\c:\\n\\r\\\\\npriority:1\ntimestamp:2\nreply-to:r\ncontent-length:3\n\na\0b\0\n\nSEND\n\ntext\0',
  'SUBSCRIBE\nid:1\nid:2\ndestination:/topic/#\ndurable:true\nx-expires:100\nx-overflow:drop-head\n\n\0',
]

function decode(input: Buffer, step = input.length): Frame[] {
  const decoder = new FrameDecoder()
  const frames: Frame[] = []
  for (let at = 0; at < input.length; at += step) {
    decoder.push(input.subarray(at, at + step))
    for (let frame = decoder.next(); frame !== undefined; frame = decoder.next()) frames.push(frame)
  }
  return frames
}

function translate({ headers, body }: Frame): void {
  subscriptionQueue(parseDestination(headers.get('destination') ?? 'q'), headers, 'id')
  const sent = headersOf(propertiesOf(headers, headers.get('reply-to')), {})
  const [received, ...more] = decode(encodeFrame('MESSAGE', sent, body))
  must(more.length === 0 && received?.body.equals(body) === true, 'the body survives a round trip')
  for (const [name, value] of sent)
    must(name === 'content-length' || received?.headers.get(name) === value, 'a header survives a round trip')
}

export const stompTargets: readonly Target[] = [
  {
    name: 'stomp-frames',
    what: 'the frames of a STOMP connection (FrameDecoder, negotiate, parseDestination, propertiesOf)',
    seeds: () => SEEDS.map((seed) => Buffer.from(seed)),
    isTyped: (error) => error instanceof ExchangeError,
    run(input) {
      const frames = decode(input)
      must(isDeepStrictEqual(decode(input, 1 + (input.length % 13) + (input.length >> 8)), frames), 'chunk boundaries do not matter')
      for (const frame of frames)
        if (frame.command === 'CONNECT') negotiate(frame)
        else translate(frame)
    },
  },
]
