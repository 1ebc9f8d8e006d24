// The page Help: what the other pages are for, in the order of a first visit.

import { h } from "../dom.js";
import { link, section } from "../parts.js";

/** @param {(string | (string | Node)[])[]} items */
const steps = (...items) => h("ol", { class: "steps" }, items.map(item => h("li", {}, item)));

export const help = {
    title: "Help",
    view: () => h("div", { class: "help" },
        h("h1", { tabindex: -1 }, "Help"),
        section("Use a model",
            h("p", {}, link("#/", "Models"), " lists the models that are open to you. Click one to chat with it, or to get the lines that "
                + "connect your script or tool."),
            h("p", {}, link("#/keys", "Keys"), " has your API keys, and ", link("#/usage", "Usage"), " what you have used.")),
        section("Ask about each row of a table", steps(
            ["Open ", link("#/tables", "Tables"), ", and drop a workbook, a CSV file or an export such as RIS. "
                + "Drop the parts of a search together."],
            "Write the prompt. Click a column's name to insert it. The page says in how many rows that column is empty.",
            "Try some rows, then run the table. You can close the page meanwhile.",
            "Click a count to read its rows. Download the workbook, and save the text for your methods.",
            "Ask a new question to add further columns. It can be limited to the rows with an earlier answer.")),
        section("Your data",
            h("p", {}, "The page names the sites that get your data before you send it. If it offers a data label, choose the one that "
                + "your data needs: only sites that accept it then get the data."),
            h("p", {}, "Results are deleted after some time, so download what you want to keep."))),
};
