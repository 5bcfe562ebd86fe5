// YAML in CodeMirror, to read or to edit. Tab moves the focus on, as everywhere.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { foldGutter, foldKeymap, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { highlightSelectionMatches, search, searchKeymap } from "@codemirror/search";
import { EditorState } from "@codemirror/state";
import { EditorView, highlightActiveLine, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useLayoutEffect, useRef } from "preact/hooks";

const COLOURS = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--code-key)" },
  { tag: tags.string, color: "var(--code-string)" },
  { tag: [tags.comment, tags.punctuation, tags.meta], color: "var(--muted)" },
]);

interface Props {
  text: string;
  /** Without it, the text is read-only. */
  onChange?: (text: string) => void;
  /** Ctrl+Enter. */
  onSubmit?: () => void;
  /** It takes the focus whenever this becomes true. */
  focused?: boolean;
}

/** The smallest single change, so that the selection and the scroll position survive an update. */
function changeBetween(before: string, after: string) {
  let [from, tail] = [0, 0];
  const shorter = Math.min(before.length, after.length);
  while (from < shorter && before[from] === after[from]) from += 1;
  while (tail < shorter - from && before[before.length - 1 - tail] === after[after.length - 1 - tail]) tail += 1;
  return { from, to: before.length - tail, insert: after.slice(from, after.length - tail) };
}

export function Editor(props: Props) {
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  const latest = useRef(props);
  latest.current = props;

  useLayoutEffect(() => {
    const submit = () => {
      latest.current.onSubmit?.();
      return true;
    };
    const created = new EditorView({
      parent: parent.current ?? undefined,
      doc: props.text,
      extensions: [
        [lineNumbers(), foldGutter(), highlightSpecialChars(), highlightSelectionMatches(), search({ top: true })],
        [yaml(), syntaxHighlighting(COLOURS)],
        props.onChange ? [history(), highlightActiveLine()] : EditorState.readOnly.of(true),
        keymap.of([
          { key: "Mod-Enter", run: submit },
          ...defaultKeymap,
          ...historyKeymap,
          ...searchKeymap,
          ...foldKeymap,
        ]),
        EditorView.contentAttributes.of({ "aria-label": "YAML", tabindex: "0" }),
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (docChanged && state.doc.toString() !== latest.current.text)
            latest.current.onChange?.(state.doc.toString());
        }),
      ],
    });
    view.current = created;
    return () => created.destroy();
  }, []);

  useLayoutEffect(() => {
    const shown = view.current?.state.doc.toString();
    if (shown !== undefined && shown !== props.text)
      view.current?.dispatch({ changes: changeBetween(shown, props.text) });
  }, [props.text]);

  useLayoutEffect(() => {
    if (props.focused) view.current?.focus();
  }, [props.focused]);

  return <div class="editor" ref={parent} />;
}
