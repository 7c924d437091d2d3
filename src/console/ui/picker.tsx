import type { ComponentChildren, VNode } from 'preact'
import { Button } from './button.tsx'
import { Dialog } from './dialog.tsx'
import { Icon } from './icon.tsx'

export interface PickerOption {
  value: string
  label: ComponentChildren
  note?: ComponentChildren
  isChosen: boolean
  disabled?: boolean
}

interface PickerProps {
  title: string
  /** The label of the search box, whose content is `text`. */
  search: string
  text: string
  options: readonly PickerOption[]
  /** Set if several options can be chosen. The dialog then has a button that closes it. */
  multiple?: boolean
  onSearch(text: string): void
  onPick(value: string): void
  onClose(): void
  /** A status line below the list. */
  children?: ComponentChildren
}

/** A dialog that chooses from a long list. The caller does the search. Enter picks the first option. */
export function Picker(props: PickerProps): VNode {
  const { title, search, text, options, multiple, onSearch, onPick, onClose, children } = props
  const press = (event: KeyboardEvent) => {
    const stops = [
      ...(event.currentTarget as HTMLElement).closest('dialog')!.querySelectorAll<HTMLElement>('input, li > :enabled'),
    ]
    const at = stops.indexOf(event.currentTarget as HTMLElement)
    if (event.key === 'ArrowDown') stops[at + 1]?.focus()
    else if (event.key === 'ArrowUp') stops[at - 1]?.focus()
    else if (event.key === 'Enter' && at === 0) stops[1]?.click()
    else return
    event.preventDefault()
  }
  return (
    <Dialog title={title} onClose={onClose}>
      <div class="search picker-search">
        <Icon name="search" />
        <input
          type="text"
          aria-label={search}
          placeholder={search}
          spellcheck={false}
          autocapitalize="off"
          value={text}
          onInput={(event) => onSearch(event.currentTarget.value)}
          onKeyDown={press}
        />
      </div>
      <ul class="picker-list">
        {options.map(({ value, label, note, isChosen, disabled }) => (
          <li key={value}>
            <button
              type="button"
              aria-pressed={isChosen}
              disabled={disabled}
              onClick={() => onPick(value)}
              onKeyDown={press}
            >
              <span class={multiple ? 'picker-mark picker-box' : 'picker-mark'}>
                {isChosen && <Icon name="check" />}
              </span>
              <span class="picker-label">{label}</span>
              {note && <small>{note}</small>}
            </button>
          </li>
        ))}
      </ul>
      <div class="picker-footer">
        <small role="status">{children}</small>
        {multiple && (
          <Button variant="primary" onClick={onClose}>
            Done
          </Button>
        )}
      </div>
    </Dialog>
  )
}
