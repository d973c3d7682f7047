/** The message that the URL names as `message=PARTITION:OFFSET`. It is read directly, so it opens wherever it is in the list. */
import { LINE_BYTES, readMessage } from '../api/records.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Details } from './message.tsx'
import { Loading, Problem } from './notices.tsx'
import { setQuery } from './route.ts'

export function LinkedMessage({ topic, id }: { readonly topic: string; readonly id: string }) {
  const load = async (signal: AbortSignal) => {
    if (!/^\d+:\d+$/.test(id)) return null
    const [partition = 0, offset = 0] = id.split(':').map(Number)
    return (await readMessage(topic, { partition, offset, valueBytes: LINE_BYTES }, signal)) ?? null
  }
  const { value, error } = useLoaded(load, [topic, id])
  return (
    <section aria-label="Linked message">
      <div class="bar">
        <b>Message {id}</b>
        <button type="button" class="small" onClick={() => setQuery({ message: '' })}>
          Close
        </button>
      </div>
      <Problem error={error} />
      {value === undefined && error === undefined && <Loading />}
      {value === null && <p class="notice">This message does not exist. It may have been deleted.</p>}
      {value && <Details key={id} topic={topic} message={value} />}
    </section>
  )
}
