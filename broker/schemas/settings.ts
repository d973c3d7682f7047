/** The compatibility level and the mode, of a subject or of the whole registry. */
import { CLUSTER_NAME } from '../access/access.ts'
import type { Change, RegistryCall } from './registry-call.ts'
import { RegistryError } from './registry-errors.ts'
import { GLOBAL, LEVELS, MODES, type RegistryRecord, type Settings } from './registry-records.ts'
import type { RegistryState } from './registry-state.ts'
import { oneOf } from './request-input.ts'

const UNSUPPORTED = [
  'alias',
  'compatibilityGroup',
  'validateFields',
  'defaultMetadata',
  'overrideMetadata',
  'defaultRuleSet',
  'overrideRuleSet',
]

export function getConfig({ input, state }: RegistryCall): object {
  const { subject } = input
  const own = state.ownSettings(subject)
  if (subject !== GLOBAL && (own.level ?? own.normalize) === undefined && !input.flag('defaultToGlobal'))
    throw new RegistryError('noSubjectLevel', `Subject '${subject}' has no compatibility level of its own`)
  const { level, normalize } = state.settingsOf(subject)
  return { compatibilityLevel: level, normalize: normalize || own.normalize }
}

export function setConfig(call: RegistryCall): Promise<object> {
  const { compatibility = null, normalize = null } = call.input.fields(UNSUPPORTED)
  if (normalize !== null && typeof normalize !== 'boolean')
    throw new RegistryError('invalidBody', 'The field normalize must be true or false')
  const changes = {
    ...((compatibility !== null || normalize === null) && { level: oneOf(LEVELS, compatibility, 'compatibility', 'invalidLevel') }),
    ...(normalize !== null && { normalize }),
  }
  return call.change(() => {
    checkWritable(call.state, call.input.subject)
    return update(call, changes, { compatibility: changes.level, normalize: changes.normalize })
  })
}

export function deleteConfig(call: RegistryCall): Promise<object> {
  return call.change(() => {
    checkWritable(call.state, call.input.subject)
    return update(call, { level: undefined, normalize: undefined }, getConfig(call))
  })
}

export function getMode({ input, state }: RegistryCall): object {
  const { subject } = input
  if (subject !== GLOBAL && state.ownSettings(subject).mode === undefined && !input.flag('defaultToGlobal'))
    throw new RegistryError('noSubjectMode', `Subject '${subject}' has no mode of its own`)
  return { mode: state.settingsOf(subject).mode }
}

export function setMode(call: RegistryCall): Promise<object> {
  const { input, state, access } = call
  const mode = oneOf(MODES, input.fields().mode, 'mode', 'invalidMode')
  // An import chooses ids, which all subjects share.
  if (mode === 'IMPORT') access.check('alter-configs', 'cluster', CLUSTER_NAME)
  return call.change(() => {
    const hasVersions = (): boolean =>
      (input.subject === GLOBAL ? state.subjects : [input.subject]).some((subject) => state.findVersion(subject, 'latest', false))
    if (mode === 'IMPORT' && state.settingsOf(input.subject).mode !== mode && !input.flag('force') && hasVersions())
      throw new RegistryError('notPermitted', 'Schemas already exist; add force=true to import beside them')
    return update(call, { mode }, { mode })
  })
}

export function deleteMode(call: RegistryCall): Promise<object> {
  return call.change(() => update(call, { mode: undefined }, getMode(call)))
}

export function isImporting({ input, state }: RegistryCall): boolean {
  return input.importUpTo !== undefined || state.settingsOf(input.subject).mode === 'IMPORT'
}

export function checkWritable(state: RegistryState, subject: string): void {
  if (state.settingsOf(subject).mode === 'READONLY')
    throw new RegistryError('notPermitted', `${subject === GLOBAL ? 'The registry' : `Subject '${subject}'`} is in READONLY mode`)
}

export function settingsRecord(subject: string, settings: Settings): RegistryRecord {
  return { kind: 'settings', subject, value: Object.values(settings).some((value) => value !== undefined) ? settings : null }
}

function update({ input: { subject }, state }: RegistryCall, changes: Settings, result: object): Change<object> {
  const before = state.ownSettings(subject)
  const changed = (Object.keys(changes) as (keyof Settings)[]).filter((name) => changes[name] !== before[name])
  const description = changed.map((name) => `${name}=${changes[name] ?? 'default'}`).join(', ')
  return { records: changed.length === 0 ? [] : [settingsRecord(subject, { ...before, ...changes })], description, result }
}
