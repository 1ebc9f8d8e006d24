"""Reads the manual, follows its steps and takes its pictures."""
