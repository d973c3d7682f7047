/** The page of one mirror: its progress in each partition, and the buttons that verify and change it. */
import { useState } from 'preact/hooks'
import { loadMirror, type Mirror } from '../api/mirrors.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { count, numberOf, partitionList } from '../parts/format.ts'
import { Figure, Head, Loading, Problem } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { MIRROR_DIALOGS } from './mirror-dialogs.tsx'
import { lagTimeText, MirrorState, mirrorLagText, PROGRESS_COLUMNS, remainingText } from './mirrors.tsx'
import { lagText } from './routes.tsx'

type Action = keyof typeof MIRROR_DIALOGS

const ERRORS_SHOWN = 5

const PARTITIONS: readonly Column<Mirror['partitions'][number]>[] = [
  { title: 'Topic', isWide: true, value: ({ topic }) => topic, cell: ({ topic }) => <a href={hrefOf(['topics', topic])}>{topic}</a> },
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'End offset', isNumber: true, value: ({ endOffset }) => numberOf(endOffset), cell: ({ endOffset }) => lagText(endOffset) },
  ...PROGRESS_COLUMNS,
]

const ACTIONS: Readonly<Record<string, readonly Action[]>> = {
  running: ['Pause', 'Verify', 'Promote'],
  retrying: ['Pause', 'Verify', 'Promote'],
  paused: ['Resume', 'Verify', 'Promote'],
  blocked: ['Pause', 'Resume', 'Verify', 'Promote'],
  promoted: ['Verify'],
}

export function MirrorPage({ name }: { readonly name: string }) {
  const { value: mirror, error } = useLoaded((signal) => loadMirror(name, signal), [name], 2000)
  const { canChange } = usePermissions()
  const [action, setAction] = useState<Action>()
  const [notices, setNotices] = useState<readonly string[]>([])
  if (mirror === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const { state, settings, partitions, warnings } = mirror
  const ActionDialog = action && MIRROR_DIALOGS[action]
  return (
    <>
      <Head title={name}>
        {canChange('alter', 'cluster') &&
          ACTIONS[state]?.map((one) => (
            <button key={one} type="button" onClick={() => setAction(one)}>
              {one} …
            </button>
          ))}
      </Head>
      <Problem error={error} />
      {errorsOf(mirror).map((text) => (
        <p key={text} class="notice bad">
          {text}
        </p>
      ))}
      {[...notices, ...warnings].map((text) => (
        <p key={text} class="notice warn">
          {text}
        </p>
      ))}
      <dl class="figures">
        <Figure label="State">
          <MirrorState state={state} />
        </Figure>
        <Figure label="Lag">{mirrorLagText(mirror)}</Figure>
        <Figure label="Lag time">{lagTimeText(mirror)}</Figure>
        <Figure label="Time to catch up">{remainingText(mirror)}</Figure>
        <Figure label="Blocked partitions">{count(partitions.filter((one) => one.state === 'blocked').length)}</Figure>
      </dl>
      <p>
        Source: {settings?.source?.brokers.join(', ')}. Topics: <code>{settings?.topics ?? '.*'}</code>
        {settings?.excludeTopics && (
          <>
            , except <code>{settings.excludeTopics}</code>
          </>
        )}
        . Owner: {mirror.owner}.
      </p>
      <h2>Partitions</h2>
      <Table
        label="Partitions"
        columns={PARTITIONS}
        rows={partitions}
        keyOf={(one) => `${one.topic}-${one.partition}`}
        empty="No topics."
      />
      {ActionDialog && (
        <ActionDialog mirror={mirror} onDone={(added) => setNotices([...notices, ...added])} onClose={() => setAction(undefined)} />
      )}
    </>
  )
}

/** One line for each error of a topic, blocked partitions first. */
function errorsOf({ name, partitions }: Mirror): string[] {
  const failed = partitions.filter(({ error }) => error).sort((a, b) => a.state.localeCompare(b.state))
  const lines = [...Map.groupBy(failed, ({ topic, error }) => `${topic} ${error}`).values()].map(
    (same) => `${same[0]?.topic}, ${partitionList(same.map(({ partition }) => partition))}: ${same[0]?.error}`,
  )
  return lines.length > ERRORS_SHOWN
    ? [...lines.slice(0, ERRORS_SHOWN), `For the other errors, run “tidemark mirror show ${name}”.`]
    : lines
}
