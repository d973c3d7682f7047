/** The inputs for the conditions of a record filter. The URL holds them as repeated `filter` parameters, and the node evaluates them. */
import { useState } from 'preact/hooks'
import { count } from './format.ts'
import { setQuery } from './route.ts'

const HELP =
  'key=…, header.NAME=…, value=… or value.FIELD=…, where * matches any text. To compare, use <, <=, > or >=. Conditions with = on the same field are combined with OR, and all others with AND.'

interface RecordFilterProps {
  readonly conditions: readonly string[]
  /** See `Page.undecodable`. */
  readonly undecodableCount: number
}

/** Shows one input for each condition, and an empty one for the next. Clearing an input removes its condition. */
export function RecordFilter({ conditions, undecodableCount }: RecordFilterProps) {
  const inputs = [...conditions, '']
  return (
    <>
      <div class="bar conditions">
        {inputs.map((condition, at) => (
          <Condition
            key={at}
            label={`Filter condition ${at + 1}`}
            placeholder={at === 0 ? 'Filter, such as header.type=order.*' : 'Add a condition'}
            condition={condition}
            onCommit={(text) => setQuery({ filter: inputs.with(at, text) })}
          />
        ))}
      </div>
      {undecodableCount > 0 && <p class="notice warn">Messages skipped because their values are not JSON: {count(undecodableCount)}</p>}
    </>
  )
}

interface ConditionProps {
  readonly label: string
  readonly placeholder: string
  readonly condition: string
  readonly onCommit: (text: string) => void
}

function Condition({ label, placeholder, condition, onCommit }: ConditionProps) {
  // Keeps partly typed input across the renders that new messages cause.
  const [draft, setDraft] = useState<string>()
  return (
    <input
      type="text"
      aria-label={label}
      title={HELP}
      placeholder={placeholder}
      spellcheck={false}
      autocapitalize="off"
      value={draft ?? condition}
      onInput={({ currentTarget }) => setDraft(currentTarget.value)}
      onChange={({ currentTarget }) => {
        onCommit(currentTarget.value)
        setDraft(undefined)
      }}
    />
  )
}
