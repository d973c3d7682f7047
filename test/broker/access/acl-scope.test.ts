/** Where ACLs differ from Kafka's: anonymous clients, internal topics and companion topics. */
import { describe, expect, it } from 'vitest'
import { ANONYMOUS } from '../../../broker/access/access.ts'
import { AclIndex, type AuthorizationRequest } from '../../../broker/access/acl-index.ts'
import type { Acl } from '../../../controller/metadata/access.ts'
import { COMPANION_KINDS, companionTopics } from '../../../protocol/jobs/companion-topics.ts'
import { INTERNAL_TOPICS } from '../../../protocol/naming/internal-topics.ts'
import { fc } from '../../support/properties.ts'

const READ_ALL: Acl = {
  principal: 'User:a',
  host: '*',
  operation: 'read',
  resourceType: 'topic',
  resourceName: '*',
  prefixed: false,
  denied: false,
}
const QUESTION: AuthorizationRequest = { principal: 'User:a', host: '10.0.0.1', operation: 'read', type: 'topic', name: 'orders' }

function indexOf(...rules: Partial<Acl>[]): AclIndex {
  const index = new AclIndex()
  for (const rule of rules) index.apply({ key: '', before: undefined, after: { $case: 'acl', value: { ...READ_ALL, ...rule } } })
  return index
}

const allows = (index: AclIndex, question: Partial<AuthorizationRequest>): boolean => index.decide({ ...QUESTION, ...question }).isAllowed

describe('a client without credentials', () => {
  it.each<[string, Partial<Acl>[], boolean]>([
    ['is not covered by an allow rule for *', [{ principal: 'User:*' }], false],
    ['is not admitted by a deny rule', [{ principal: ANONYMOUS, denied: true }], false],
    ['is covered by a rule that names ANONYMOUS', [{ principal: ANONYMOUS }], true],
  ])('%s', (_, rules, isAllowed) => {
    const index = indexOf(...rules)
    const question = { ...QUESTION, principal: ANONYMOUS }
    expect([allows(index, question), index.allowsSome(question), index.allowsAnonymous]).toEqual([isAllowed, isAllowed, isAllowed])
  })

  it('is covered by a deny rule for *', () => {
    expect(allows(indexOf({ principal: ANONYMOUS }, { principal: 'User:*', denied: true }), { principal: ANONYMOUS })).toBe(false)
  })
})

it.each([...INTERNAL_TOPICS.keys()])('reading %s requires its exact name, and describing it does not', (name) => {
  const broad = indexOf({ operation: 'all' }, { resourceName: '__', prefixed: true })
  expect(broad.decide({ ...QUESTION, name })).toMatchObject({ isAllowed: false, explanation: expect.stringContaining('exact name') })
  expect([allows(broad, { name, operation: 'describe' }), allows(broad, { name, operation: 'describe-configs' })]).toEqual([true, true])
  expect(allows(indexOf({}, { resourceName: name }), { name })).toBe(true)
})

describe('a deny rule on a topic', () => {
  it.each(COMPANION_KINDS)('covers the .%s topic of any group, also with dots, replaced characters or a truncated name', async (kind) => {
    const text = (...units: string[]) =>
      fc
        .tuple(fc.constantFrom(0, 225, 232), fc.string({ unit: fc.constantFrom(...units), minLength: 1, maxLength: 17 }))
        .map(([length, end]) => `${'x'.repeat(length)}${end}`)
    await fc.assert(
      fc.property(text('a', '.', '-'), text('b', '.', 'ü', ' '), fc.boolean(), (topic, group, prefixed) => {
        for (const name of companionTopics(topic, group, kind)) {
          const index = indexOf({}, { resourceName: name }, { resourceName: topic, prefixed, denied: true })
          expect(index.decide({ ...QUESTION, name })).toMatchObject({ isAllowed: false, rule: { resourceName: topic } })
        }
      }),
    )
  })

  it('covers no other topics, operations or hosts', () => {
    const index = indexOf({ operation: 'all' }, { resourceName: 'pay.eu', host: QUESTION.host, denied: true })
    for (const name of ['pay.eu.archive', 'pay.eu.dead', 'pay.europe.bank.dead', 'pay.bank.dead'])
      expect(allows(index, { name }), name).toBe(true)
    const name = 'pay.eu.bank.dead'
    expect([{}, { operation: 'write' as const }, { host: '10.0.0.2' }].map((other) => allows(index, { name, ...other }))).toEqual([
      false,
      true,
      true,
    ])
  })
})

it.each([
  ['pay.eu.bank.uk.results', false, true],
  ['pay.eu.', true, true],
  ['pay.eu.bank', false, true],
  ['pay.eu', false, false],
  ['pay', false, false],
  ['pay.', true, false],
  ['*', false, false],
])('a deny rule on %s (prefixed: %s) keeps group bank.uk of pay.eu from storing results: %s', (resourceName, prefixed, isDenied) => {
  const index = indexOf({ operation: 'write', denied: true }, { operation: 'write', denied: true, resourceName, prefixed })
  const rule = index.companionDeny({ ...QUESTION, operation: 'write', name: 'pay.eu.bank.uk.results' }, 'pay.eu')
  expect(rule?.resourceName).toBe(isDenied ? resourceName : undefined)
})
