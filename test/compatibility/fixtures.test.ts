/** Verifies the stored data of each feature in `fixtures/`. If `WRITE_FIXTURES` names a directory, writes new fixtures there instead. */
import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { describe, it } from 'vitest'
import { type Fixture, writeFixture } from './write-fixture.ts'

const target = process.env['WRITE_FIXTURES']

for (const file of readdirSync(join(import.meta.dirname, 'fixtures'))) {
  const feature = basename(file, '.ts')
  const fixture = (await import(`./fixtures/${feature}.ts`)) as Fixture
  describe(`${feature} fixture`, () => {
    const register = target === undefined ? fixture.verify : () => it('is written', () => writeFixture(feature, fixture, target))
    register()
  })
}
