/** Rules of who may do what: the list, and what a new one or the end of one would come to. */
import { useState } from 'preact/hooks'
import type { AccessRule } from '../../protocol/gen/tidemark/v1/access.ts'
import { call, checked, type Json } from '../api/call.ts'
import { useRights } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice, TextField } from '../parts/field.tsx'
import { matches } from '../parts/filter.tsx'
import { Loading, Problem } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

export type Rule = Json<AccessRule>

const COLUMNS: readonly Column<Rule>[] = [
  { title: 'Who', isWide: true, value: whoOf, cell: (rule) => <a href={hrefOf(['access', whoOf(rule)])}>{whoOf(rule)}</a> },
  { title: 'From', value: ({ host }) => host },
  { title: 'May', value: ({ denied }) => (denied ? 'never' : 'may'), cell: ({ denied }) => (denied ? <b class="bad">never</b> : 'may') },
  { title: 'Do', value: ({ operation }) => operation },
  { title: 'With', value: ({ resourceType }) => resourceType },
  { title: 'Named', value: nameOf },
]

/** `*` is everybody. */
function whoOf({ principal }: Rule): string {
  return principal.replace(/^User:/, '')
}

/** As it is typed: `orders.*` is whatever begins with `orders.`. */
function nameOf({ resourceName, prefixed }: Rule): string {
  return prefixed ? `${resourceName}*` : resourceName
}

export function textOf(rule: Rule): string {
  const from = rule.host === '*' ? '' : ` from ${rule.host}`
  const what = rule.resourceType === 'cluster' ? 'the cluster' : `${rule.resourceType} ${nameOf(rule)}`
  return `${whoOf(rule)} ${rule.denied ? 'may never' : 'may'} ${rule.operation} ${what}${from}`
}

/** Of one user, or of all. */
export function Rules({ user, sought = '' }: { readonly user?: string; readonly sought?: string }) {
  const filter = user === undefined ? {} : { principal: `User:${user}` }
  const { value, error, reload } = useLoaded((signal) => call('Access', 'listRules', { filter }, { signal }), [user], 0)
  const { canChange } = useRights()
  const [removed, setRemoved] = useState<Rule>()
  const [isAdding, setAdding] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const mayChange = canChange('alter', 'cluster')
  const remove: Column<Rule> = {
    title: 'Change',
    value: () => undefined,
    cell: (rule) => (
      <button type="button" class="small" aria-label={`Take away: ${textOf(rule)}`} onClick={() => setRemoved(rule)}>
        Take away …
      </button>
    ),
  }
  return (
    <>
      {mayChange && (
        <div class="bar">
          <button type="button" onClick={() => setAdding(true)}>
            New rule …
          </button>
        </div>
      )}
      <Table
        label="Rules"
        columns={mayChange ? [...COLUMNS, remove] : COLUMNS}
        rows={value.rules.filter((rule) => matches(textOf(rule), sought))}
        keyOf={textOf}
        empty={sought === '' ? 'There is no rule yet. What no rule allows is refused.' : `No rule fits “${sought}”.`}
      />
      {isAdding && <AddDialog user={user} onClose={() => setAdding(false)} onDone={reload} />}
      {removed !== undefined && <RemoveDialog rule={removed} onClose={() => setRemoved(undefined)} onDone={reload} />}
    </>
  )
}

interface ChangeProps {
  readonly onClose: () => void
  readonly onDone: () => void
}

function RemoveDialog({ rule, onClose, onDone }: ChangeProps & { readonly rule: Rule }) {
  const remove = async (): Promise<void> => {
    const { prefixed, ...named } = rule
    const filter = { ...named, pattern: prefixed ? 'RULE_PATTERN_PREFIXED' : 'RULE_PATTERN_EXACT' }
    checked((await call('Access', 'removeRules', { filters: [filter] })).results[0])
    onDone()
  }
  return (
    <Dialog title="Take a rule away" action="Take away" onAction={remove} onClose={onClose} isDangerous>
      <p>
        <b>{textOf(rule)}</b>
      </p>
      <Meaning rule={rule} isRemoved />
    </Dialog>
  )
}

const MAY = { may: 'may', never: 'may never' } as const
/** The words of Kafka's rules, by how often they are needed. */
const OPERATIONS = [
  'read',
  'write',
  'describe',
  'create',
  'delete',
  'alter',
  'describe-configs',
  'alter-configs',
  'idempotent-write',
  'cluster-action',
  'all',
]
const TYPES = { topic: 'topic', group: 'group', cluster: 'the cluster', 'transactional-id': 'transactional id' } as const
/** The only resource of its type. */
const CLUSTER_NAME = 'kafka-cluster'

function AddDialog({ user, onClose, onDone }: ChangeProps & { readonly user: string | undefined }) {
  const [who, setWho] = useState(user ?? '')
  const [may, setMay] = useState('may')
  const [operation, setOperation] = useState('read')
  const [resourceType, setType] = useState('topic')
  const [name, setName] = useState('')
  const [host, setHost] = useState('')
  const prefixed = resourceType !== 'cluster' && name.length > 1 && name.endsWith('*')
  const resourceName = resourceType === 'cluster' ? CLUSTER_NAME : prefixed ? name.slice(0, -1) : name
  const rule = { principal: `User:${who}`, host: host || '*', operation, resourceType, resourceName, prefixed, denied: may === 'never' }
  const isComplete = who !== '' && resourceName !== ''
  const add = async (): Promise<void> => {
    checked((await call('Access', 'addRules', { rules: [rule] })).results[0])
    onDone()
  }
  return (
    <Dialog title="New rule" action="Add" onAction={add} onClose={onClose} isDisabled={!isComplete}>
      <div class="row">
        {user === undefined && <TextField label="User, * for everybody" value={who} onValue={setWho} />}
        <Choice label="May or not" value={may} onValue={setMay} among={MAY} />
        <Choice label="Do" value={operation} onValue={setOperation} among={Object.fromEntries(OPERATIONS.map((one) => [one, one]))} />
        <Choice label="With" value={resourceType} onValue={setType} among={TYPES} />
        {resourceType !== 'cluster' && <TextField label="Named; * is any, orders.* a beginning" value={name} onValue={setName} />}
        <TextField label="From the address" value={host} onValue={setHost} hint="any" />
      </div>
      {isComplete && (
        <>
          <p>
            <b>{textOf(rule)}</b>
          </p>
          <Meaning rule={rule} />
        </>
      )}
    </Dialog>
  )
}

/** What the rule is about, before and after the change. */
function Meaning({ rule, isRemoved = false }: { readonly rule: Rule; readonly isRemoved?: boolean }) {
  const load = async (signal: AbortSignal) => {
    const { principal, host, operation, resourceType, resourceName } = rule
    const question = { principal, host: host === '*' ? '' : host, operation, resourceType, resourceName }
    return Promise.all([
      call('Access', 'checkAccess', question, { signal }),
      call('Access', 'checkAccess', { ...question, [isRemoved ? 'removed' : 'added']: [rule] }, { signal }),
    ])
  }
  const { value, error } = useLoaded(load, [rule], 0)
  if (value === undefined) return <Problem error={error} />
  const [now, then] = value
  const word = (isAllowed: boolean): string => (isAllowed ? 'allowed' : 'refused')
  const why =
    now.rule !== undefined && !isRemoved && textOf(now.rule) === textOf(rule)
      ? 'this very rule is there already'
      : then.admin
        ? 'the settings of the node let this user do everything'
        : then.rule === undefined
          ? 'no other rule fits'
          : isRemoved || textOf(then.rule) !== textOf(rule)
            ? `because ${textOf(then.rule)}`
            : 'by this rule'
  return (
    <p role="status">
      {now.allowed === then.allowed
        ? `This is ${word(now.allowed)} now, and stays so: `
        : `Now it is ${word(now.allowed)}, then ${word(then.allowed)}: `}
      {why}
      {then.explanation ? ` (${then.explanation})` : ''}.
    </p>
  )
}
