/** Record values for benchmarks with compression: JSON orders with repeated field names, and random ids, numbers and words. */

const WORDS = `steel cotton wireless compact organic classic outdoor ceramic leather folding digital bamboo lamp chair kettle jacket cable
  blanket speaker bottle backpack monitor notebook helmet black white green silver large small travel kitchen`.split(/\s+/)
const NAMES = 'Amara Bruno Chen Daria Elif Farid Greta Hiro Ines Jonas Kavya Luca Marta Noor Oscar Priya'.split(' ')
const CITIES = 'Berlin Lisbon Toronto Osaka Nairobi Denver Madrid Sydney Warsaw Lima Dublin Seoul'.split(' ')
const STATES = ['created', 'paid', 'packed', 'shipped', 'delivered', 'returned']
const FIRST_TIME_MS = Date.UTC(2026, 0, 1)

/** Returns `count` distinct single-line JSON documents of 1 KB on average. They are the same in every run. */
export function jsonValues(count: number): string[] {
  let state = 42
  const below = (limit: number): number => {
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    return (state >>> 0) % limit
  }
  const pick = (choices: readonly string[]): string => choices[below(choices.length)] as string
  const hex = (length: number): string => Array.from({ length }, () => below(16).toString(16)).join('')
  const words = (length: number): string => Array.from({ length }, () => pick(WORDS)).join(' ')
  return Array.from({ length: count }, (_, index) =>
    JSON.stringify({
      id: [8, 4, 4, 4, 12].map(hex).join('-'),
      type: `order.${pick(STATES)}`,
      time: new Date(FIRST_TIME_MS + index * 20 + below(20)).toISOString(),
      traceId: hex(32),
      customer: { id: below(1e7), name: pick(NAMES), email: `${pick(NAMES).toLowerCase()}${below(1e4)}@example.com` },
      shipping: { street: `${below(300)} ${pick(NAMES)} Street`, city: pick(CITIES), postalCode: `${below(1e5)}`, express: below(4) === 0 },
      payment: { method: pick(['card', 'invoice', 'wallet']), currency: pick(['EUR', 'USD']), reference: hex(12) },
      items: Array.from({ length: 3 + below(6) }, () => ({
        sku: `SKU-${below(1e5)}`,
        title: words(3),
        quantity: 1 + below(4),
        unitPrice: below(20_000) / 100,
        warehouse: pick(CITIES),
      })),
    }),
  )
}
