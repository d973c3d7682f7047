/** The list of ACLs, and dialogs that preview the effect of adding or removing one. */
import { useState } from 'preact/hooks'
import type { AccessRule } from '../../protocol/gen/tidemark/v1/access.ts'
import { call, checked, type Json } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice, TextField } from '../parts/field.tsx'
import { matches } from '../parts/filter.tsx'
import { Loading, Problem } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

export type Rule = Json<AccessRule>

const COLUMNS: readonly Column<Rule>[] = [
  { title: 'User', isWide: true, value: userOf, cell: (rule) => <a href={hrefOf(['access', userOf(rule)])}>{userOf(rule)}</a> },
  { title: 'Host', value: ({ host }) => host },
  {
    title: 'Permission',
    value: ({ denied }) => (denied ? 'deny' : 'allow'),
    cell: ({ denied }) => (denied ? <b class="bad">deny</b> : 'allow'),
  },
  { title: 'Operation', value: ({ operation }) => operation },
  { title: 'Resource type', value: ({ resourceType }) => resourceType },
  { title: 'Resource name', isWide: true, value: nameOf },
]

/** The user name without the `User:` prefix. `*` matches all users. */
function userOf({ principal }: Rule): string {
  return principal.replace(/^User:/, '')
}

/** The resource name as the user types it: `orders.*` matches every name that starts with `orders.`. */
function nameOf({ resourceName, prefixed }: Rule): string {
  return prefixed ? `${resourceName}*` : resourceName
}

export function textOf(rule: Rule): string {
  const from = rule.host === '*' ? '' : ` from ${rule.host}`
  const what = rule.resourceType === 'cluster' ? 'the cluster' : `${rule.resourceType} ${nameOf(rule)}`
  return `${rule.denied ? 'deny' : 'allow'} ${rule.operation} on ${what} for ${userOf(rule)}${from}`
}

/** Lists the ACLs of `user`, or all ACLs. */
export function Rules({ user, searchText = '' }: { readonly user?: string; readonly searchText?: string }) {
  const filter = { includeSubjects: true, ...(user !== undefined && { principal: `User:${user}` }) }
  const { value, error } = useLoaded((signal) => call('Access', 'listRules', { filter }, { signal }), [user])
  const { canChange } = usePermissions()
  const [removed, setRemoved] = useState<Rule>()
  const [isAdding, setAdding] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const mayChange = canChange('alter', 'cluster')
  const remove: Column<Rule> = {
    title: 'Actions',
    value: () => undefined,
    cell: (rule) => (
      <button type="button" class="small" aria-label={`Remove ACL: ${textOf(rule)}`} onClick={() => setRemoved(rule)}>
        Remove …
      </button>
    ),
  }
  return (
    <>
      <Problem error={error} />
      {mayChange && (
        <div class="bar">
          <button type="button" onClick={() => setAdding(true)}>
            New ACL …
          </button>
        </div>
      )}
      <Table
        label="ACLs"
        columns={mayChange ? [...COLUMNS, remove] : COLUMNS}
        rows={value.rules.filter((rule) => matches(textOf(rule), searchText))}
        keyOf={textOf}
        empty={
          searchText === ''
            ? 'No ACLs yet. With authorization enabled, an operation is denied unless an ACL allows it.'
            : `No ACL matches “${searchText}”.`
        }
      />
      {isAdding && <AddDialog user={user} onClose={() => setAdding(false)} />}
      {removed !== undefined && <RemoveDialog rule={removed} onClose={() => setRemoved(undefined)} />}
    </>
  )
}

interface ChangeProps {
  readonly onClose: () => void
}

function RemoveDialog({ rule, onClose }: ChangeProps & { readonly rule: Rule }) {
  const remove = async (): Promise<void> => {
    const { prefixed, ...named } = rule
    const filter = { ...named, pattern: prefixed ? 'RULE_PATTERN_PREFIXED' : 'RULE_PATTERN_EXACT' }
    checked((await call('Access', 'removeRules', { filters: [filter] })).results[0])
  }
  return (
    <Dialog title="Remove ACL" action="Remove" onAction={remove} onClose={onClose} isDangerous>
      <p>
        <b>{textOf(rule)}</b>
      </p>
      <AccessPreview rule={rule} isRemoved />
    </Dialog>
  )
}

const PERMISSIONS = { allow: 'allow', deny: 'deny' } as const
/** Kafka's ACL operations, the most common first. */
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
const TYPES = { topic: 'topic', group: 'group', cluster: 'cluster', 'transactional-id': 'transactional id', subject: 'subject' } as const
/** The fixed name of the cluster resource. */
const CLUSTER_NAME = 'kafka-cluster'

function AddDialog({ user, onClose }: ChangeProps & { readonly user: string | undefined }) {
  const [userName, setUserName] = useState(user ?? '')
  const [permission, setPermission] = useState('allow')
  const [operation, setOperation] = useState('read')
  const [resourceType, setType] = useState('topic')
  const [name, setName] = useState('')
  const [host, setHost] = useState('')
  const pattern = name.trim()
  const prefixed = resourceType !== 'cluster' && pattern.length > 1 && pattern.endsWith('*')
  const resourceName = resourceType === 'cluster' ? CLUSTER_NAME : prefixed ? pattern.slice(0, -1) : pattern
  const rule = {
    principal: `User:${user ?? userName.trim().replace(/^User:/, '')}`,
    host: host.trim() || '*',
    operation,
    resourceType,
    resourceName,
    prefixed,
    denied: permission === 'deny',
  }
  const isComplete = userName.trim() !== '' && resourceName !== ''
  const add = async (): Promise<void> => {
    checked((await call('Access', 'addRules', { rules: [rule] })).results[0])
  }
  return (
    <Dialog title="New ACL" action="Add" onAction={add} onClose={onClose} isDisabled={!isComplete}>
      <div class="row">
        {user === undefined && <TextField label="User (* for all users)" value={userName} onValue={setUserName} />}
        <Choice label="Permission" value={permission} onValue={setPermission} options={PERMISSIONS} />
        <Choice
          label="Operation"
          value={operation}
          onValue={setOperation}
          options={Object.fromEntries(OPERATIONS.map((one) => [one, one]))}
        />
        <Choice label="Resource type" value={resourceType} onValue={setType} options={TYPES} />
        {resourceType !== 'cluster' && (
          <TextField label="Resource name (* for any, orders.* for a prefix)" value={name} onValue={setName} />
        )}
        <TextField label="Host" value={host} onValue={setHost} hint="any, or 10.0.0.0/8" />
      </div>
      {isComplete && (
        <>
          <p>
            <b>{textOf(rule)}</b>
          </p>
          <AccessPreview rule={rule} />
        </>
      )}
    </Dialog>
  )
}

/** Shows whether the change affects any access that the ACL covers, and why. */
function AccessPreview({ rule, isRemoved = false }: { readonly rule: Rule; readonly isRemoved?: boolean }) {
  const load = async (signal: AbortSignal) => {
    const { principal, host, operation, resourceType, resourceName } = rule
    const request = { principal, host: host === '*' ? '' : host, operation, resourceType, resourceName }
    return Promise.all([
      call('Access', 'checkAccess', request, { signal }),
      call('Access', 'checkAccess', { ...request, [isRemoved ? 'removed' : 'added']: [rule] }, { signal }),
    ])
  }
  const { value, error } = useLoaded(load, [rule], 0)
  if (value === undefined || error !== undefined) return <Problem error={error} />
  const [now, then] = value
  const word = (isAllowed: boolean): string => (isAllowed ? 'allowed' : 'denied')
  const { changed } = then
  if (changed && now.allowed === then.allowed)
    return (
      <p role="status">
        Access changes from {word(changed.denied)} to {word(!changed.denied)}, for example: {textOf(changed)}.
      </p>
    )
  const why =
    now.rule !== undefined && !isRemoved && textOf(now.rule) === textOf(rule)
      ? 'this ACL already exists'
      : then.admin
        ? 'this user is a superuser'
        : then.rule === undefined
          ? 'no other ACL matches'
          : isRemoved || textOf(then.rule) !== textOf(rule)
            ? `the ACL “${textOf(then.rule)}” applies`
            : 'this ACL applies'
  return (
    <p role="status">
      {now.allowed === then.allowed
        ? `Access stays ${word(now.allowed)}: `
        : `Access changes from ${word(now.allowed)} to ${word(then.allowed)}: `}
      {why}
      {then.explanation ? ` (${then.explanation})` : ''}.
    </p>
  )
}
