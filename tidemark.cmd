@echo off
rem Runs the command line from a clone on Windows: .\tidemark topic list
node "%~dp0scripts\run.mjs" cli/tidemark.mjs %*
exit /b %errorlevel%
