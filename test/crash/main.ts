/**
 * Crash tests of the log. `npm run crash -- --images 1000000` runs until that many disk states have been opened; `--seed 7` checks one log.
 */
import { noteFigures } from '../support/figures.ts'
import { countOf, flagsOf } from '../../scripts/flags.ts'
import { runCrashes } from './run.ts'

const { values } = flagsOf({
  options: {
    /** Runs only the workload of this seed. */
    seed: { type: 'string' },
    /** The seed of the first workload. Each further workload uses the next seed. */
    from: { type: 'string', default: '1' },
    images: { type: 'string', default: '20000' },
    steps: { type: 'string', default: '40' },
    'per-moment': { type: 'string', default: '8' },
    'first-failure': { type: 'boolean', default: false },
  },
})

const startedMs = performance.now()
const totals = { logs: 0, moments: 0, images: 0, secondImages: 0, failed: 0 }
const first = countOf('seed', values.seed ?? values.from)
const imageCount = countOf('images', values.images, 1)
const steps = countOf('steps', values.steps, 1)
const imagesPerMoment = countOf('per-moment', values['per-moment'])
for (let seed = first; values.seed === undefined ? totals.images < imageCount : seed === first; seed++) {
  const { moments, images, secondImages, failure } = await runCrashes({ seed, steps, imagesPerMoment })
  totals.logs++
  totals.moments += moments
  totals.images += images
  totals.secondImages += secondImages
  if (failure === undefined) continue
  totals.failed++
  console.error(`seed ${seed}: ${failure.stack}`)
  console.error(`again: npm run crash -- --seed ${seed} --steps ${values.steps} --per-moment ${values['per-moment']}`)
  if (values['first-failure']) break
}
const seconds = Math.round((performance.now() - startedMs) / 1000)
console.log(
  `crashes: ${totals.images} states of the disk opened, ${totals.secondImages} of them left by a crash of a recovery; ${totals.logs} logs, ${totals.moments} moments, ${totals.failed} failed, in ${seconds} s`,
)
noteFigures('crash-images', {
  images: totals.images,
  'of recoveries': totals.secondImages,
  logs: totals.logs,
  moments: totals.moments,
  failed: totals.failed,
  seconds,
})
process.exitCode = totals.failed === 0 ? 0 : 1
