/** The dialogs that pause, resume, verify and promote a mirror. */
import { useState } from 'preact/hooks'
import { call } from '../api/call.ts'
import { type Mirror, type Verification, verifyMirror } from '../api/mirrors.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice } from '../parts/field.tsx'
import { bytes, numberOf, plural, span } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'

interface Props {
  readonly mirror: Mirror
  /** Receives the warnings that the page must show. */
  readonly onDone: (warnings: readonly string[]) => void
  readonly onClose: () => void
}

export const MIRROR_DIALOGS = { Pause, Resume, Verify, Promote }

function Pause({ mirror: { name }, onClose }: Props) {
  const pause = () => call('Mirrors', 'pauseMirror', { name })
  return (
    <Dialog title={`Pause ${name}`} action="Pause" onAction={pause} onClose={onClose}>
      <p>Nothing is copied until the mirror is resumed. If the source deletes uncopied records meanwhile, their partitions are blocked.</p>
    </Dialog>
  )
}

function Resume({ mirror: { name, partitions }, onClose }: Props) {
  // The page refreshes the partitions, but the list must not change while the user decides.
  const [gaps] = useState(() =>
    partitions.filter(({ isSkippable }) => isSkippable).map(({ topic, partition, error = '' }) => ({ topic, partition, error })),
  )
  const [skipMissing, setSkipMissing] = useState(false)
  const resume = () => call('Mirrors', 'resumeMirror', { name, gaps: skipMissing ? gaps : [] })
  return (
    <Dialog title={`Resume ${name}`} action="Resume" onAction={resume} onClose={onClose} isDangerous={skipMissing}>
      <p>The mirror continues after the last copied records.</p>
      {gaps.length > 0 && (
        <>
          <ul>
            {gaps.map(({ topic, partition, error }) => (
              <li key={`${topic}-${partition}`}>
                {topic}-{partition}: {error.split(';')[0]}
              </li>
            ))}
          </ul>
          <label class="check">
            <input type="checkbox" checked={skipMissing} onChange={() => setSkipMissing(!skipMissing)} /> Skip the records and tombstones
            that are missing in these partitions
          </label>
        </>
      )}
    </Dialog>
  )
}

function Verify({ mirror: { name }, onClose }: Props) {
  const [result, setResult] = useState<Verification>()
  const [error, setError] = useState<Error>()
  const { comparedBytes, differences = [], groupDifferences } = result ?? {}
  const isFinished = groupDifferences !== undefined
  const verify = async (stop: AbortSignal): Promise<boolean> => {
    if (isFinished) return true
    setError(undefined)
    try {
      for await (const progress of verifyMirror(name, stop)) setResult(progress)
    } catch (problem) {
      if (!stop.aborted) setError(problem as Error)
    }
    return false
  }
  const verdict = differences.length === 0 ? 'The copied records match.' : 'The copy differs from the source.'
  return (
    <Dialog title={`Verify ${name}`} action={isFinished ? 'Close' : 'Verify'} onAction={verify} onClose={onClose} isStoppable>
      <p>The nodes read all copied records from the source again, and compare them.</p>
      <p role="status">{result && `Compared ${bytes(comparedBytes)}${isFinished ? `. ${verdict}` : ' so far …'}`}</p>
      {differences.map((text) => (
        <p key={text} class="notice bad">
          {text}
        </p>
      ))}
      {isFinished && groupDifferences.length > 0 && (
        <p class="notice warn">Group offsets differ, which is normal for an active group: {groupDifferences.join('; ')}</p>
      )}
      <Problem error={error} />
    </Dialog>
  )
}

function Promote({ mirror: { name, partitions }, onDone, onClose }: Props) {
  const [topic, setTopic] = useState('')
  const [force, setForce] = useState(false)
  const pending = partitions.filter(({ state }) => state !== 'promoted')
  // The page refreshes the partitions, but the topics must not change while the user decides.
  const [expectedTopics] = useState(() => [...new Set(pending.map((one) => one.topic))])
  const selected = pending.filter((one) => topic === '' || one.topic === topic)
  const lag = selected.reduce((sum, one) => sum + numberOf(one.lag), 0)
  const isCurrent = selected.every((one) => one.state === 'copying' && one.lag !== undefined)
  const knownLag = isCurrent
    ? `was ${plural(lag, 'record')} at the last fetch`
    : `is unknown${lag > 0 ? `, but at least ${plural(lag, 'record')}` : ''}`
  const lagMs = selected.reduce((max, one) => Math.max(max, numberOf(one.lagMs)), 0)
  const promote = async (): Promise<void> => {
    const request = { name, ...(topic !== '' && { topics: [topic] }), expectedTopics, force }
    const { partitions: ends } = await call('Mirrors', 'promoteMirror', request)
    const aborted = ends.flatMap((end) =>
      end.abortedTransactions.map((one) => `producer ${one.producerId} at offset ${one.firstOffset} of ${end.topic}-${end.partition}`),
    )
    onDone(aborted.map((text) => `The transaction of ${text} is aborted here, but may have committed at the source.`))
  }
  const options = { '': `All (${plural(expectedTopics.length, 'topic')})`, ...Object.fromEntries(expectedTopics.map((one) => [one, one])) }
  return (
    <Dialog title={`Promote ${name}`} action="Promote" onAction={promote} onClose={onClose} isDangerous confirmName={name}>
      <p>Copying ends permanently, and the topics become writable. Stop the producers of the source first.</p>
      <Choice label="Topics" value={topic} onValue={setTopic} options={options} />
      <label class="check">
        <input type="checkbox" checked={force} onChange={() => setForce(!force)} /> Force, without checking the source
      </label>
      {force && (
        <p class="notice bad">
          Records that were not copied are lost, and new records reuse their offsets. The lag {knownLag}, and the lag time is {span(lagMs)}.
          Open transactions are aborted, and groups can process records again.
        </p>
      )}
    </Dialog>
  )
}
