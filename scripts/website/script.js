// What the website adds to its theme.

/** A line after a prompt, with the lines that backslashes join to it. */
const COMMAND = /^\$ ((?:.*\\\n)*.*)/gm;

/**
 * Makes the copy button of a terminal's transcript leave out prompts and output. The theme prefers `data-copy` to the text.
 * @param {Element} code
 */
function copyOnlyCommands(code) {
    const commands = [...(code.textContent ?? "").matchAll(COMMAND)].map(match => match[1]);
    if (commands.length > 0) code.setAttribute("data-copy", commands.join("\n"));
}

/**
 * Lets a keyboard scroll an element while it is wider than the page.
 * @param {Element} element
 */
function keepFocusable(element) {
    const update = () => {
        if (element.scrollWidth > element.clientWidth && !element.hasAttribute("tabindex")) element.setAttribute("tabindex", "0");
    };
    new ResizeObserver(update).observe(element);
    // On a touch screen, the theme removes the attribute from code blocks.
    new MutationObserver(update).observe(element, { attributeFilter: ["tabindex"] });
}

/**
 * Lets Tab reach the scrolling list of search results, which the theme draws later.
 * @param {ShadowRoot} search
 */
function makeResultsFocusable(search) {
    const update = () => search.querySelector("[role=listbox]")?.parentElement?.setAttribute("tabindex", "0");
    new MutationObserver(update).observe(search, { childList: true, subtree: true });
}

// The theme adds its buttons and wraps the tables at the same event, before this listener.
addEventListener("DOMContentLoaded", () => {
    for (const code of document.querySelectorAll(".language-console code")) copyOnlyCommands(code);
    for (const element of document.querySelectorAll("pre > code, .md-typeset__scrollwrap")) keepFocusable(element);
    for (const { shadowRoot } of document.body.children) if (shadowRoot) makeResultsFocusable(shadowRoot);
    // Otherwise a screen reader would list each copy button as a navigation landmark.
    for (const buttons of document.querySelectorAll(".md-code__nav")) buttons.setAttribute("role", "none");
});
