/** Checks that each rule for the manual rejects a violation and accepts the correct form. */
import { expect, it } from 'vitest'
import { checkDocReferences, checkIndex, checkWordCounts } from './manual-rules.ts'
import { describeFinding } from './source.ts'

const GENERATED = 'This page is generated from the source.\n'
const words = (count: number): string => 'word '.repeat(count)
const check = (rule: typeof checkIndex, pages: Readonly<Record<string, string>>): string[] =>
  rule(Object.keys(pages), (path) => pages[path] ?? '').map(describeFinding)

it('finds references to missing pages and headings', () => {
  const text = [
    'See docs/a/b.md, docs/a/b.md#node-down and "Node down" in docs/a/b.md.',
    "throw new Error('see docs/b.md.')",
    'runbook_url: "{{ $base }}docs/a/b.md#node-up"',
    '# See "Scaling out" in docs/a/b.md.',
  ].join('\n')
  expect(checkDocReferences('x', text, (page) => (page === 'docs/a/b.md' ? '## Node down' : undefined)).map(describeFinding)).toEqual([
    'x:2: refers to docs/b.md, which does not exist',
    'x:3: refers to #node-up, but docs/a/b.md has no such heading',
    'x:4: refers to #scaling-out, but docs/a/b.md has no such heading',
  ])
})

it('limits the handwritten words of a page', () => {
  const pages = {
    'docs/full.md': `# ${words(2000)} |---| <!-- a-b --> generated <!-- /a-b -->`,
    'docs/long.md': `${words(2000)}\n\`\`\`\ncode\n\`\`\``,
    'docs/generated.md': GENERATED + words(2000),
    'docs/internals/long.md': words(2000),
  }
  expect(check(checkWordCounts, pages)).toEqual(['docs/long.md:1: 2001 handwritten words exceed the limit of 2000'])
})

it('limits the handwritten words of the manual', () => {
  const pages = Object.fromEntries(Array.from({ length: 40 }, (_, n) => [`docs/${n}.md`, words(1500)]))
  expect(check(checkWordCounts, pages)).toEqual([])
  expect(check(checkWordCounts, { ...pages, 'docs/a.md': 'é' })).toEqual(['docs:1: 60001 handwritten words exceed the limit of 60000'])
})

it('finds pages that the index omits', () => {
  const pages = {
    'docs/README.md': '[A](jobs/a.md#top) [Library](library.md)',
    'docs/jobs/a.md': '[B](b.md)',
    'docs/jobs/b.md': '',
    'docs/library.md': `${GENERATED}[C](library/c.md) [B](jobs/b.md)`,
    'docs/library/c.md': GENERATED,
    'docs/library/d.md': GENERATED,
    'docs/internals/e.md': '',
  }
  expect(check(checkIndex, pages)).toEqual([
    'docs/jobs/b.md:1: is not listed in docs/README.md: add a link',
    'docs/library/d.md:1: is not listed in docs/README.md: add a link',
  ])
})
