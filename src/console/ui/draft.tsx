/** The state of a form that edits a stored definition. It never undoes what another user has changed meanwhile. */
import type { VNode } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { withCurrentVersion } from '../api/index.ts'
import { type Change, isSame, merge } from '../merge.ts'
import { leaveGuard } from '../router.ts'
import { Button } from './button.tsx'
import { confirmAction } from './dialog.tsx'
import { Notice } from './states.tsx'
import { Text } from './text.tsx'

export interface Stored<Draft> {
  /** Null if the definition was deleted, and saving would create it again. */
  draft: Draft | null
  version: number
}

interface DraftState<Draft> {
  draft: Draft
  setDraft(draft: Draft): void
  isChanged: boolean
  /**
   * Writes with the current version, if the stored definition is still the one that the form is based on. Otherwise it
   * merges the other user's changes into the draft and throws, so that the user checks the result and saves again.
   * @param mine the draft to merge, if the form has newer input than `draft`
   */
  save<Result>(
    read: () => Promise<Stored<Draft>>,
    write: (version: number) => Promise<Result>,
    mine?: Draft,
  ): Promise<Result>
  /** Lists the other user's changes after such a merge. */
  notice: VNode | false
}

/**
 * @param noun what is edited, such as `user`
 * @param onMerge called with a draft that replaces the user's own
 */
export function useDraft<Draft>(noun: string, opened: Draft, onMerge?: (draft: Draft) => void): DraftState<Draft> {
  const [draft, setDraft] = useState(opened)
  const [base, setBase] = useState<Draft | null>(opened)
  const [changes, setChanges] = useState<readonly Change[]>([])
  const replace = (next: Draft, shown: readonly Change[]) => {
    setDraft(next)
    setChanges(shown)
    onMerge?.(next)
  }
  const save: DraftState<Draft>['save'] = (read, write, mine = draft) =>
    withCurrentVersion(async () => {
      const { draft: theirs, version } = await read()
      if (isSame(theirs, base)) return await write(version)
      setBase(theirs)
      const start = `Nothing was saved, because someone else has ${theirs === null ? 'deleted' : 'changed'} this ${noun}.`
      if (theirs === null) throw new Error(`${start} Save again to create it.`)
      const { merged, changes } = merge(base ?? opened, mine, theirs)
      replace(merged, changes)
      throw new Error(`${start} The form now has their changes and yours. Check it, and save again.`)
    })
  const notice = changes.length > 0 && base !== null && (
    <Notice
      tone="warn"
      title="Their changes:"
      action={
        <Button small onClick={() => replace(base, [])}>
          Discard mine
        </Button>
      }
    >
      {changes.map(({ path, theirs, isDisputed }) => (
        <div key={path}>
          <Text value={wordsOf(path)} />: <Text mono value={textOf(theirs)} max={1000} />
          {isDisputed && <strong> (yours replaces this)</strong>}
        </div>
      ))}
    </Notice>
  )
  return { draft, setDraft, isChanged: !isSame(draft, base), save, notice }
}

function wordsOf(path: string): string {
  const words = path.replaceAll(/\.|(?=[A-Z])/g, ' ').toLowerCase()
  return words.charAt(0).toUpperCase() + words.slice(1)
}

function textOf(value: unknown): string {
  if (typeof value === 'boolean') return value ? 'yes' : 'no'
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return value.join(' ') || 'none'
  return typeof value === 'object' && value !== null ? JSON.stringify(value) : String(value ?? '') || 'none'
}

/**
 * Asks before the user leaves a page that has unsaved changes. Returns a function to call before the page is left on
 * purpose, as after saving.
 */
export function useLeaveWarning(isChanged: boolean): () => void {
  const isActive = useRef(isChanged)
  useLayoutEffect(() => {
    isActive.current = isChanged
  }, [isChanged])
  useEffect(() => {
    const warn = (event: Event) => isActive.current && event.preventDefault()
    const guard = (leave: () => void) => {
      if (!isActive.current) return leave()
      const run = async () => leave()
      confirmAction({
        title: 'Leave this page?',
        message: 'Your changes are not saved.',
        action: 'Discard changes',
        run,
      })
    }
    leaveGuard.set(guard)
    addEventListener('beforeunload', warn)
    return () => {
      if (leaveGuard.value === guard) leaveGuard.set(null)
      removeEventListener('beforeunload', warn)
    }
  }, [])
  return () => {
    isActive.current = false
  }
}
