/**
 * Fuzz targets for the parsers of short strings that users type, such as durations and addresses. Each parser has its own target, because
 * one parser's valid inputs are invalid for the others.
 */
import { pairOf, wholeNumber } from '../../../cli/terminal/arguments.ts'
import { parseConsumeFormat } from '../../../cli/records/consume-format.ts'
import { parseOffsetRange } from '../../../cli/records/consume-offset.ts'
import { parseTarget, selectionOf } from '../../../cli/groups/group-reset.ts'
import { parseBootstrap } from '../../../client/addresses.ts'
import { json } from '../../../client/topic.ts'
import { formatAddress, splitAddress } from '../../../protocol/naming/addresses.ts'
import { validateGroupId, validateTopicName } from '../../../protocol/naming/names.ts'
import { formatDuration, formatSize, parseDuration, parseSize } from '../../../protocol/text/units.ts'
import { must, type Target } from '../target.ts'

const NOW = 1_800_000_000_000

interface Parser {
  readonly what: string
  readonly seeds: readonly string[]
  readonly parse: (text: string) => unknown
}

const PARSERS: Readonly<Record<string, Parser>> = {
  duration: {
    what: 'a duration (parseDuration), with a round trip',
    seeds: ['30s', '1.5h', '500', '100ms', '7d', ' 2 W '],
    parse(text) {
      const ms = parseDuration(text, 'x')
      must(ms >= 0 && parseDuration(formatDuration(ms), 'x') === ms, 'the same duration')
    },
  },
  size: {
    what: 'a size (parseSize), with a round trip',
    seeds: ['1.5GiB', '1024', '64KiB', '10MB', '1b'],
    parse(text) {
      const bytes = parseSize(text, 'x')
      must(bytes >= 0 && parseSize(formatSize(bytes), 'x') === bytes, 'the same size')
    },
  },
  'topic-name': { what: 'the name of a topic (validateTopicName)', seeds: ['orders', 'a.b_c-1', '__x'], parse: validateTopicName },
  'group-id': { what: 'the name of a group (validateGroupId)', seeds: ['billing', 'a b/ü'], parse: validateGroupId },
  bootstrap: {
    what: 'bootstrap addresses (parseBootstrap); parsing is idempotent',
    seeds: ['tidemark://host:9092,[::1]', 'a:1,b:2', 'localhost', '10.0.0.1:9092'],
    parse(text) {
      const addresses = parseBootstrap(text)
      must(parseBootstrap(addresses).join() === addresses.join(), 'the same addresses')
    },
  },
  address: {
    what: 'an address as nodes report it (splitAddress), with a round trip',
    seeds: ['host:9092', '[::1]:1', '10.0.0.1:65535'],
    parse(text) {
      const address = splitAddress(text)
      if (address === undefined) return
      const again = splitAddress(formatAddress(address.host, address.port))
      must(again?.host === address.host && again.port === address.port, 'the same address')
    },
  },
  'offset-range': {
    what: 'the offset range of `consume` (parseOffsetRange)',
    seeds: ['5:+10', '@2026-11-20T10:00:00Z:end', '-1h', 'start', ':end', '+5', '5:10'],
    parse: (text) => parseOffsetRange(text, NOW),
  },
  'reset-target': {
    what: 'the target of `group reset` (parseTarget)',
    seeds: ['@-1h', 'earliest', 'latest', '+5', '-3', 'orders:0=5,a:1=2', '7'],
    parse: (text) => parseTarget(text, NOW),
  },
  selection: { what: 'the partition selection of a command (selectionOf)', seeds: ['orders:0,2', 'orders'], parse: selectionOf },
  'consume-format': {
    what: 'the output format of `consume` (parseConsumeFormat)',
    seeds: ['%t %p %o\\n', '%k=%v', '%%', '%h %T'],
    parse: parseConsumeFormat,
  },
  pair: { what: '`name=value` (pairOf)', seeds: ['k=v', 'a=b=c'], parse: pairOf },
  'whole-number': {
    what: 'a whole number (wholeNumber)',
    seeds: ['0', '3', '10000', '9007199254740991'],
    parse: (text) => must(Number.isSafeInteger(wholeNumber(text, 'x')), 'a whole number'),
  },
  json: {
    what: 'a JSON record value, as a consumer decodes it (json)',
    seeds: ['{"a":[1,null,"x"]}', '"x"', '1e3', 'true'],
    parse: (text) => json().decode(Buffer.from(text)),
  },
}

export const smallTextTargets: readonly Target[] = Object.entries(PARSERS).map(
  ([name, { what, seeds, parse }]): Target => ({
    name: `text-${name}`,
    what,
    seeds: () => seeds.map((text) => Buffer.from(text)),
    weight: 0.05,
    run: (input) => void parse(input.toString('utf8')),
  }),
)
