import type { VNode } from 'preact'
import { Store, useStore } from '../store.ts'
import { Icon } from './icon.tsx'
import { Text } from './text.tsx'

interface Toast {
  message: string
  tone: 'ok' | 'bad'
}

const TOASTS_MAX = 3
const SHOWN_MS = { ok: 5000, bad: 15_000 }

const toasts = new Store<readonly Toast[]>([])

/** Reports the outcome of an action in a corner of the page. */
export function toast(message: string, tone: Toast['tone'] = 'ok'): void {
  const added = { message, tone }
  toasts.set([...toasts.value, added].slice(-TOASTS_MAX))
  setTimeout(() => dismiss(added), SHOWN_MS[tone])
}

function dismiss(dismissed: Toast): void {
  toasts.set(toasts.value.filter((each) => each !== dismissed))
}

export function Toasts(): VNode {
  return (
    <div class="toasts" aria-live="polite">
      {useStore(toasts).map((each) => (
        <div class={`toast tone-${each.tone}`} key={each}>
          <Icon name={each.tone} />
          <Text value={each.message} max={1000} />
          <button type="button" class="button ghost small" aria-label="Dismiss" onClick={() => dismiss(each)}>
            <Icon name="close" />
          </button>
        </div>
      ))}
    </div>
  )
}
